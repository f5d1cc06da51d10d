{{- /* Rejects invalid combinations of values and reports all errors at once. Each error says what
       to set. values.schema.json checks most single values. This template renders no objects.
       tests/chart/settings.yaml checks that the binaries have the same rules. */}}
{{- $errors := include "pilothouse.formatErrors" . | fromYamlArray }}
{{- $api := .Values.apiServer }}
{{- $service := $api.service }}

{{- /* Names. */}}
{{- $release := include "pilothouse.release" . }}
{{- if gt (len $release) 30 }}
{{- $errors = append $errors (printf "The name %q is too long (%d characters). Use a release name of at most 30 characters, or set nameOverride." $release (len $release)) }}
{{- end }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]*[a-z0-9])?$" $release) }}
{{- $errors = append $errors (printf "The name %q is not a valid Service name. Use a release name that begins with a letter and has only lowercase letters, digits and dashes, or set nameOverride." $release) }}
{{- end }}

{{- /* Versions. */}}
{{- $kubernetesVersion := include "pilothouse.kubernetesVersion" . }}
{{- $etcdVersion := include "pilothouse.etcdVersion" . }}
{{- if include "pilothouse.untestedKubernetes" . }}
{{- if not .Values.allowUntestedKubernetes }}
{{- $errors = append $errors (printf "Pilothouse has not been tested with Kubernetes %s. Set kubernetesVersion to 1.35.x, 1.36.x or 1.37.x, or set allowUntestedKubernetes to true." $kubernetesVersion) }}
{{- end }}
{{- else if not (regexMatch "^1\\.(35|36|37)\\." $kubernetesVersion) }}
{{- $errors = append $errors (printf "Kubernetes %s is not supported. Set kubernetesVersion to 1.35.x, 1.36.x or 1.37.x." $kubernetesVersion) }}
{{- end }}
{{- with .Values.emulatedVersion }}
{{- if or (semverCompare "<1.35.0" .) (ne (sub (semver $kubernetesVersion).Minor (semver .).Minor) 1) }}
{{- $errors = append $errors (printf "Kubernetes %s cannot emulate %s, only the previous minor version from 1.35 on. To roll back or to finish an upgrade, remove emulatedVersion." $kubernetesVersion .) }}
{{- end }}
{{- end }}
{{- if not (regexMatch "^3\\.(6|7)\\." $etcdVersion) }}
{{- $errors = append $errors (printf "etcd %s is not supported. Set etcd.version to 3.6.x or 3.7.x." $etcdVersion) }}
{{- end }}

{{- /* Values in an upstream format. */}}
{{- $errors = concat $errors (include "pilothouse.upstreamFieldErrors" . | fromYamlArray) }}
{{- range $key, $reserved := pick (.Values.nodes.kubeletConfiguration | default dict) "kubeReserved" "systemReserved" }}
{{- range $resource, $amount := kindIs "map" $reserved | ternary $reserved dict }}
{{- if and (kindIs "string" $amount) (not (regexMatch `^[0-9]*\.?[0-9]+([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$` $amount)) }}
{{- $errors = append $errors (printf "nodes.kubeletConfiguration.%s.%s is not a quantity. Use a value such as 500m or 1Gi." $key $resource) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Extra arguments and environment variables. */}}
{{- $errors = concat $errors (include "pilothouse.extraSettingErrors" . | fromYamlArray) }}

{{- /* Subnets. The limits are those of kube-apiserver and kube-controller-manager. A Service subnet
       may lie inside the Pod subnet, because no node gets a Pod CIDR from that part. */}}
{{- $services := .Values.network.serviceSubnets }}
{{- $pods := .Values.network.podSubnets | default list }}
{{- $valid := true }}
{{- range $key, $subnets := dict "network.serviceSubnets" $services "network.podSubnets" $pods }}
{{- range $subnet := $subnets }}
{{- with include "pilothouse.subnetError" $subnet }}
{{- $valid = false }}
{{- $errors = append $errors (printf "%s: %s %s." $key $subnet .) }}
{{- else }}
{{- $bits := include "pilothouse.addressBits" (regexReplaceAll "/.*$" $subnet "") }}
{{- /* 127.0.0.0/8, 224.0.0.0/4, ::1 and ff00::/8. */}}
{{- if regexMatch "^(01111111.{24}|1110.{28}|0{127}1|1{8}.{120})$" $bits }}
{{- $errors = append $errors (printf "%s: %s is a loopback or multicast range. Use a private range." $key $subnet) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if $valid }}
{{- range $services }}
{{- $service := . }}
{{- $prefix := regexFind "[0-9]+$" $service | atoi }}
{{- if lt $prefix (contains ":" $service | ternary 64 2) }}
{{- $errors = append $errors (printf "The Service subnet %s is too large for kube-apiserver. Set network.serviceSubnets to a /2 or smaller range (IPv6: /64)." $service) }}
{{- end }}
{{- if and (eq $service (first $services)) (gt $prefix (contains ":" $service | ternary 125 29)) }}
{{- $errors = append $errors (printf "The Service subnet %s is too small: kube-apiserver needs at least 8 addresses. Set the first entry of network.serviceSubnets to a /29 or larger range (IPv6: /125)." $service) }}
{{- end }}
{{- range $pods }}
{{- if and (include "pilothouse.overlap" (list $service .)) (le $prefix (regexFind "[0-9]+$" . | atoi)) }}
{{- $errors = append $errors (printf "The Service subnet %s contains the Pod subnet %s, so no node would get a Pod CIDR. Set network.serviceSubnets and network.podSubnets to separate ranges." $service .) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $pods }}
{{- $prefix := regexFind "[0-9]+$" . | atoi }}
{{- $ipv6 := contains ":" . }}
{{- $flag := $ipv6 | ternary "node-cidr-mask-size-ipv6" "node-cidr-mask-size-ipv4" }}
{{- $extra := $.Values.controllerManager.extraArgs }}
{{- $node := coalesce (include "pilothouse.flagValue" (list $extra $flag) | atoi) (include "pilothouse.flagValue" (list $extra "node-cidr-mask-size") | atoi) ($ipv6 | ternary 64 24) }}
{{- /* kube-controller-manager allows at most 2^16 IPv6 node CIDRs. */}}
{{- $shortest := $ipv6 | ternary (max 0 (sub $node 16)) 0 | int }}
{{- if or (gt $prefix $node) (lt $prefix $shortest) }}
{{- $errors = append $errors (printf "The Pod subnet %s cannot be split into /%d node CIDRs. Set network.podSubnets to a range between /%d and /%d, or add --%s to controllerManager.extraArgs." . $node $shortest $node $flag) }}
{{- end }}
{{- end }}
{{- range $key, $subnets := dict "network.serviceSubnets" $services "network.podSubnets" $pods }}
{{- if and (eq (len $subnets) 2) (eq (contains ":" (first $subnets)) (contains ":" (last $subnets))) }}
{{- $errors = append $errors (printf "%s has two ranges of the same IP family. Set one range, or one IPv4 and one IPv6 range." $key) }}
{{- end }}
{{- end }}
{{- if and (eq (len $pods) 1) (ne (contains ":" (first $services)) (contains ":" (first $pods))) }}
{{- $errors = append $errors "Pods could not reach the `kubernetes` Service, which has the IP family of the first Service subnet. Add a range of that family to network.podSubnets." }}
{{- end }}
{{- end }}

{{- /* The Service of the API servers. */}}
{{- if and (eq $service.type "NodePort") (or (not $service.nodePort) (not $api.externalAddresses)) }}
{{- $errors = append $errors "A NodePort Service needs a fixed port and an external address. Set apiServer.service.nodePort, and set apiServer.externalAddresses to the address of a node or of your load balancer." }}
{{- end }}
{{- if and (eq $service.type "ClusterIP") $service.nodePort }}
{{- $errors = append $errors "A ClusterIP Service has no node port. Set apiServer.service.type to NodePort or LoadBalancer, or remove apiServer.service.nodePort." }}
{{- end }}
{{- if and (eq $service.type "ClusterIP") $service.externalTrafficPolicy }}
{{- $errors = append $errors "A ClusterIP Service has no external traffic policy. Set apiServer.service.type to NodePort or LoadBalancer, or remove apiServer.service.externalTrafficPolicy." }}
{{- end }}
{{- if and (ne $service.type "LoadBalancer") (or $service.loadBalancerClass $service.loadBalancerSourceRanges) }}
{{- $errors = append $errors (printf "A %s Service has no load balancer. Set apiServer.service.type to LoadBalancer, or remove apiServer.service.loadBalancerClass and loadBalancerSourceRanges." $service.type) }}
{{- end }}

{{- /* Routes, konnectivity and egress. */}}
{{- $errors = concat $errors (include "pilothouse.exposureErrors" . | fromYamlArray) }}

{{- /* Names and addresses of the API servers. */}}
{{- range $api.externalAddresses }}
{{- $address := . }}
{{- with include "pilothouse.externalAddressError" $address }}
{{- $errors = append $errors (printf "apiServer.externalAddresses: %s %s." $address .) }}
{{- end }}
{{- end }}
{{- range $api.certSANs }}
{{- if and (contains ":" .) (include "pilothouse.subnetError" (printf "%s/128" .)) }}
{{- $errors = append $errors (printf "apiServer.certSANs: %s is not an IPv6 address such as 2001:db8::1." .) }}
{{- end }}
{{- end }}

{{- /* The audit policy is a Pod annotation, and an object's annotations are limited to 256 KiB. */}}
{{- $length := len (toJson $api.audit.rules) }}
{{- if and $api.audit.enabled (gt $length 245760) }}
{{- $errors = append $errors (printf "apiServer.audit.rules is too large for a Pod annotation (%d bytes as JSON). Shorten the rules to at most 245760 bytes." $length) }}
{{- end }}

{{- /* Certificates must be reloaded within half their lifetime. client-go reloads every 5 minutes. */}}
{{- $clientGo := list "apiserver-kubelet-client" "controller-manager-client" "scheduler-client" "cloud-controller-manager-client" "konnectivity-client" "node-client" "kube-proxy-client" }}
{{- range $profile, $lifetime := .Values.certificateAuthority.lifetimes }}
{{- $minimum := has $profile $clientGo | ternary "12m" "10s" }}
{{- if lt (include "pilothouse.seconds" $lifetime | int64) (include "pilothouse.seconds" $minimum | int64) }}
{{- $errors = append $errors (printf "With a lifetime of %s, %s certificates would expire before they are reloaded. Set certificateAuthority.lifetimes.%s to at least %s." $lifetime $profile $profile $minimum) }}
{{- end }}
{{- end }}

{{- /* Shortest durations: name, value, minimum. */}}
{{- range list
      (list "etcd.defragmentation.settleTime" .Values.etcd.defragmentation.settleTime "6s")
      (list "etcd.updateSettleTime" .Values.etcd.updateSettleTime "8s")
      (list "apiServer.encryption.kms.timeout" $api.encryption.kms.timeout "1s")
      (list "test.timeout" .Values.test.timeout "1s")
      (list "test.stepTimeout" .Values.test.stepTimeout "1s") }}
{{- $seconds := include "pilothouse.seconds" (index . 1) | int64 }}
{{- if lt $seconds (include "pilothouse.seconds" (index . 2) | int64) }}
{{- $errors = append $errors (printf "%s is too short. Set it to at least %s." (first .) (index . 2)) }}
{{- end }}
{{- end }}

{{- /* Grace periods. */}}
{{- $needed := include "pilothouse.apiServerShutdownTime" . | int }}
{{- if lt (include "pilothouse.apiServerGracePeriod" . | int) $needed }}
{{- $errors = append $errors (printf "An API server needs up to %ds to shut down, but its grace period is %ss. Remove apiServer.terminationGracePeriodSeconds, or set it to at least %d." $needed (include "pilothouse.apiServerGracePeriod" .) $needed) }}
{{- end }}
{{- if lt (include "pilothouse.etcdMaxShutdownDelay" . | int) 10 }}
{{- $errors = append $errors (printf "etcd's grace period of %ds is too short: a member needs 35s to stop and at least 10s to wait for other members. Set etcd.terminationGracePeriodSeconds to at least 45 (120 is recommended)." (int .Values.etcd.terminationGracePeriodSeconds)) }}
{{- end }}

{{- /* etcd's storage. */}}
{{- $errors = concat $errors (include "pilothouse.externalEtcdErrors" . | fromYamlArray) }}
{{- $size := include "pilothouse.bytes" .Values.etcd.storage.size | int64 }}
{{- $quota := include "pilothouse.bytes" .Values.etcd.quota | int64 }}
{{- /* etcd keeps six WAL files of 64 MB each (server/etcdmain --max-wals, server/storage/wal). */}}
{{- $maximum := max 0 (min (div (mul $size 8) 10) (sub $size 419430400)) }}
{{- if gt $quota $maximum }}
{{- $errors = append $errors (printf "etcd.quota %s is too large for etcd.storage.size %s. The write-ahead log and snapshots need 20%% of the volume, and at least 400Mi. Set etcd.quota to at most %d bytes, or increase etcd.storage.size." .Values.etcd.quota .Values.etcd.storage.size $maximum) }}
{{- end }}
{{- if lt $quota 104857600 }}
{{- $errors = append $errors (printf "etcd.quota %s is too small for a working cluster. Set it to at least 100Mi." .Values.etcd.quota) }}
{{- end }}
{{- $errors = concat $errors (include "pilothouse.etcdStorageErrors" . | fromYamlArray) }}
{{- if and .Values.etcd.storage.emptyDir .Values.etcd.storage.className }}
{{- $errors = append $errors "An emptyDir has no storage class. Remove etcd.storage.className, or set etcd.storage.emptyDir to false." }}
{{- end }}
{{- if and .Values.etcd.storage.emptyDir .Values.etcd.paused }}
{{- $errors = append $errors "Pausing etcd would delete its data, because etcd.storage.emptyDir is true. Set etcd.paused to false." }}
{{- else if and .Values.etcd.paused (not .Values.keepStateOnUninstall) }}
{{- /* Kubernetes removes the owner of a claim only while its Pod exists. */}}
{{- $errors = append $errors "The volumes of a paused etcd cannot be protected from an uninstall later. Apply keepStateOnUninstall: true first, and then set etcd.paused." }}
{{- end }}
{{- if and .Values.etcd.storage.emptyDir .Values.keepStateOnUninstall }}
{{- $errors = append $errors "etcd.storage.emptyDir cannot be combined with keepStateOnUninstall, because a reinstall would wait forever for the deleted data. Set keepStateOnUninstall to false, or set etcd.storage.emptyDir to false." }}
{{- end }}

{{- /* Ports in etcd's Pod. */}}
{{- if and .Values.prometheusRule.enabled (not .Values.podMonitor.enabled) }}
{{- $errors = append $errors "The alerts need the metrics that the PodMonitor collects. Set podMonitor.enabled=true, or prometheusRule.enabled=false." }}
{{- end }}
{{- $alerts := include "pilothouse.alertNames" . | fromYamlArray }}
{{- range .Values.prometheusRule.disabledAlerts }}
{{- if not (has . $alerts) }}
{{- $errors = append $errors (printf "There is no alert %s. Set prometheusRule.disabledAlerts to names from this list: %s." . (join ", " $alerts)) }}
{{- end }}
{{- end }}
{{- if has (int .Values.etcd.metricsPort) (list 2379 2380 2381 8686) }}
{{- $errors = append $errors (printf "Port %d is already used in etcd's Pod (2379 client, 2380 peer, 2381 HTTP, 8686 health). Set etcd.metricsPort to another port, such as 2382." (int .Values.etcd.metricsPort)) }}
{{- end }}

{{- if and .Values.konnectivity.enabled (semverCompare "<0.37.2" .Values.konnectivity.version) }}
{{- $errors = append $errors "Older konnectivity servers lack flags that Pilothouse needs. Set konnectivity.version to 0.37.2 or newer." }}
{{- end }}

{{- /* Backup. */}}
{{- $backup := .Values.backup }}
{{- if and $backup.url (not $backup.recipients) }}
{{- $errors = append $errors "A backup needs a key. Run `age-keygen`, keep its output outside the cluster, and add the public key to backup.recipients." }}
{{- end }}
{{- if and (not $backup.url) (or $backup.recipients $backup.credentialsSecret) }}
{{- $errors = append $errors "A backup needs a location. Set backup.url, or remove backup.recipients and backup.credentialsSecret." }}
{{- end }}
{{- /* The schema would print the value, which may be a private key. */}}
{{- range $index, $recipient := $backup.recipients }}
{{- if not (regexMatch "^age1[a-z0-9]{58,}$" $recipient) }}
{{- $errors = append $errors (printf "backup.recipients[%d] is not an age public key. Use the output of `age-keygen -y FILE`, which starts with age1." $index) }}
{{- end }}
{{- end }}
{{- if and (regexMatch "^(file:|/)" $backup.url) (not (or ($backup.pod).volumeMounts .Values.pods.volumeMounts)) }}
{{- $errors = append $errors "backup.url is a directory, but no volume is mounted. Add one to backup.pod.volumes and backup.pod.volumeMounts." }}
{{- end }}
{{- $postQuantum := list }}
{{- range $backup.recipients }}{{ $postQuantum = append $postQuantum (gt (len .) 62) }}{{ end }}
{{- if gt (len (uniq $postQuantum)) 1 }}
{{- $errors = append $errors "age cannot mix post-quantum and X25519 keys. Use one kind in backup.recipients." }}
{{- end }}

{{- /* Restore and import. */}}
{{- $restore := .Values.restore }}
{{- if and $restore.url (not $restore.identitySecret) }}
{{- $errors = append $errors "A restore needs the age identity of the backup. Set restore.identitySecret to the name of a Secret with the key `identity`." }}
{{- end }}
{{- if and (not $restore.url) (or $restore.time $restore.revision $restore.cluster $restore.ignoreTimeline $restore.identitySecret) }}
{{- $errors = append $errors "A restore needs the location of the backups. Set restore.url, or remove the other restore values." }}
{{- end }}
{{- if and (regexMatch "^(file:|/)" $restore.url) (not (or (.Values.etcd.pod).volumeMounts .Values.pods.volumeMounts)) }}
{{- $errors = append $errors "restore.url is a directory, but no volume is mounted. Add one to etcd.pod.volumes and etcd.pod.volumeMounts." }}
{{- end }}
{{- if and .Values.import.awaitSnapshot (not .Values.import.secretName) }}
{{- $errors = append $errors "An imported snapshot needs the keys of its cluster. Set import.secretName, or import.awaitSnapshot=false." }}
{{- end }}
{{- if and .Values.import.awaitSnapshot (or .Values.addons.coreDNS.enabled .Values.addons.kubeProxy.enabled) }}
{{- $errors = append $errors "The add-ons would overwrite those of the imported cluster. Set addons.coreDNS.enabled=false and addons.kubeProxy.enabled=false." }}
{{- end }}
{{- if and $restore.time $restore.revision }}
{{- $errors = append $errors "A restore has one target. Set either restore.time or restore.revision." }}
{{- end }}
{{- if and .Values.import.secretName (not $restore.url) (gt (int .Values.certificateAuthority.rotation.certificateAuthorities) 1) }}
{{- $errors = append $errors "A CA rotation replaces the imported CA with a generated, self-signed CA. Remove the import values to accept that, or set certificateAuthority.rotation.certificateAuthorities to 1." }}
{{- end }}

{{- $errors = concat $errors (include "pilothouse.nodeProxyErrors" . | fromYamlArray) }}

{{- $errors = concat $errors (include "pilothouse.clusterAPIErrors" . | fromYamlArray) }}

{{- /* The cloud controller manager. */}}
{{- $cloud := .Values.cloudControllerManager }}
{{- if and $cloud.enabled (or (not $cloud.image.repository) (not (or $cloud.image.tag $cloud.image.digest)) (not $cloud.command)) }}
{{- $errors = append $errors "The cloud controller manager needs an image and a command. Set cloudControllerManager.image.repository, its tag or digest, and cloudControllerManager.command." }}
{{- end }}

{{- if and (.Values.hibernation).after (eq (include "pilothouse.seconds" (.Values.hibernation).after) "0") }}
{{- $errors = append $errors "hibernation.after must be at least 1s. Leave it empty to turn hibernation off." }}
{{- end }}
{{- /* Clients of this port would not count, so the API servers would stop while they are in use. */}}
{{- range .Values.apiServer.service.additionalPorts }}
{{- if and ($.Values.hibernation).after (has (toString (.targetPort | default .port)) (list "6443" "direct")) }}
{{- $errors = append $errors (printf "With hibernation, port 6443 of a Pod neither wakes the API server nor keeps it awake. Set targetPort to https for %s in apiServer.service.additionalPorts." .name) }}
{{- end }}
{{- end }}

{{- /* The comparison with a running cluster needs valid subnets. */}}
{{- if $valid }}
{{- $errors = concat $errors (include "pilothouse.changeErrors" . | fromYamlArray) }}
{{- end }}

{{- if $errors }}
{{- fail (printf "\n\n  %s\n" (join "\n  " $errors)) }}
{{- end }}
