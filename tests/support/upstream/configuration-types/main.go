// Prints the chart's upstream-types.json, against which the chart and the binaries check every value
// that they pass on in an upstream format. Run it in this folder:
//
//	go run . > ../../../../charts/hosted-control-plane/upstream-types.json
//
// "values" has the type of each such value, and "structs" has the type of each field of each struct.
// A type is written as in Go: []TYPE, map[string]TYPE, or the name of a struct. The other types are
// string, boolean, integer, number, duration and any.
package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"strings"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiserver "k8s.io/apiserver/pkg/apis/apiserver/v1"
	audit "k8s.io/apiserver/pkg/apis/audit/v1"
	proxy "k8s.io/kube-proxy/config/v1alpha1"
	kubelet "k8s.io/kubelet/config/v1beta1"
	gateway "sigs.k8s.io/gateway-api/apis/v1"
)

// examples has a Go value of the right type for each key.
type examples map[string]any

// values returns the chart's values that have an upstream format. A unit test in
// crates/supervisor/runtime/src/config compares their keys with values.schema.json.
func values() examples {
	all := examples{
		"apiServer.audit.rules":             []audit.PolicyRule{},
		"apiServer.jwtAuthenticators":       []apiserver.JWTAuthenticator{},
		"apiServer.service.additionalPorts": []core.ServicePort{},
		"apiServer.tlsRoute.parentRefs":     []gateway.ParentReference{},
		"nodes.kubeletConfiguration":        kubelet.KubeletConfiguration{},
		"addons.kubeProxy.configuration":    proxy.KubeProxyConfiguration{},
		"addons.apiServerProxy.resources":   core.ResourceRequirements{},
		"backup.egress":                     []networking.NetworkPolicyEgressRule{},
		"restore.extraEnv":                  []core.EnvVar{},
		"networkPolicies.apiServerFrom":     []networking.NetworkPolicyPeer{},
		"networkPolicies.metricsFrom":       []networking.NetworkPolicyPeer{},
		"networkPolicies.egress.to":         []networking.NetworkPolicyEgressRule{},
		"podMonitor.metricRelabelings":      []monitoring.RelabelConfig{},
		"test.resources":                    core.ResourceRequirements{},
	}
	addScheduling := func(key string) {
		all[key+".affinity"] = core.Affinity{}
		all[key+".tolerations"] = []core.Toleration{}
	}
	addPod := func(key string) {
		addScheduling(key)
		all[key+".volumes"] = []core.Volume{}
		all[key+".volumeMounts"] = []core.VolumeMount{}
		all[key+".initContainers"] = []core.Container{}
	}
	addPod("pods")
	for _, component := range []string{
		"etcd", "apiServer", "controllerManager", "scheduler", "cloudControllerManager",
		"konnectivity", "certificateAuthority", "clusterBootstrap", "backup",
	} {
		all[component+".resources"] = core.ResourceRequirements{}
		all[component+".extraEnv"] = []core.EnvVar{}
		addPod(component + ".pod")
	}
	for _, addon := range []string{"addons.coreDNS", "addons.kubeProxy", "addons.konnectivityAgent"} {
		all[addon+".resources"] = core.ResourceRequirements{}
		addScheduling(addon + ".pod")
	}
	return all
}

// structs has the fields of each struct that was described.
type structs map[string]map[string]string

// describe returns the name of a type, and adds the structs that the type contains.
func (s structs) describe(t reflect.Type) string {
	switch {
	case t == reflect.TypeFor[meta.Duration]():
		return "duration"
	case reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()):
		return "any"
	}
	switch t.Kind() {
	case reflect.Pointer:
		return s.describe(t.Elem())
	case reflect.Slice:
		return "[]" + s.describe(t.Elem())
	case reflect.Map:
		return "map[string]" + s.describe(t.Elem())
	case reflect.Struct:
		name := strings.TrimPrefix(t.PkgPath(), "k8s.io/") + "." + t.Name()
		s[name] = s.fields(t)
		return name
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	case reflect.Float32, reflect.Float64:
		return "number"
	case reflect.Int, reflect.Int32, reflect.Int64, reflect.Uint32, reflect.Uint64:
		return "integer"
	default:
		panic(fmt.Sprintf("cannot describe %s; add a case for its kind", t))
	}
}

// fields returns the type of each field of a struct, by the field's name in JSON.
func (s structs) fields(t reflect.Type) map[string]string {
	fields := map[string]string{}
	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" && field.Anonymous {
			maps.Copy(fields, s.fields(field.Type))
		} else if name != "" && name != "-" {
			fields[name] = s.describe(field.Type)
		}
	}
	return fields
}

func main() {
	described := structs{}
	types := map[string]string{}
	for key, example := range values() {
		types[key] = described.describe(reflect.TypeOf(example))
	}
	// The API server's supervisor also checks the file in --audit-policy-file.
	described.describe(reflect.TypeFor[audit.Policy]())
	text, err := json.MarshalIndent(map[string]any{"values": types, "structs": described}, "", " ")
	if err != nil {
		panic(err)
	}
	fmt.Println(string(text))
}
