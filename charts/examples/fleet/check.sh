#!/bin/sh
# Checks this folder against the chart, without a cluster. With a tenant's name, prints its merged values instead.
#
#   sh check.sh [TENANT]
#
# It needs Helm and yamllint. It pulls the chart that values.yaml names, unless the variable CHART is the path of one.
set -eu
folder=$(dirname "$0")

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

# Helm's own words would point at a template instead of the user's file.
render() {
    helm template fleet "$@" 2> "$work/error" && return
    sed -e 's/^Error: execution error at ([^)]*):/error:/' -e '/^Use --debug/d' -e '/^$/d' "$work/error" >&2
    exit 1
}

fail() {
    echo "error: $1" >&2
    exit 1
}

list_files() {
    (cd "$folder" && find -L . -type f "$@")
}

# Helm cannot unpack a manifest, so the fleet accepts only compressed files whose checksums this has recorded.
check_compressed_manifests() {
    list_files -path './manifests/*' -iname '*.gz' > "$work/compressed"
    [ -s "$work/compressed" ] || return 0

    mkdir "$work/copy"
    (cd "$folder" && cp -RL Chart.yaml values.yaml templates manifests "$work/copy")
    while IFS= read -r file; do
        mkdir -p "$work/copy/unpacked/${file%/*}"
        gzip -dc < "$folder/$file" > "$work/copy/unpacked/$file" || fail "cannot unpack $file. Compress it again with gzip."
    done < "$work/compressed"

    render "$work/copy" --set output=compressed > "$work/checked"
    sed -e '/^---$/d' -e '/^#/d' "$work/checked" > "$work/manifests.lock"
    if ! diff -b "$work/manifests.lock" "$folder/manifests.lock" > /dev/null 2>&1; then
        cp "$work/manifests.lock" "$folder/manifests.lock"
        fail "the compressed manifests have changed, and have passed their check. Commit $folder/manifests.lock."
    fi
}

# Helm silently keeps only the last of two equal keys.
check_repeated_keys() {
    command -v yamllint > /dev/null || fail "yamllint is missing. Install it with your package manager."

    # Unlike Helm, yamllint takes no tab for a space.
    mkdir "$work/files"
    list_files \( -path ./values.yaml -o -path './tenants/*' -o -path './sizes/*' \) | while IFS= read -r file; do
        mkdir -p "$work/files/${file%/*}"
        LC_ALL=C tr '\t' ' ' < "$folder/$file" > "$work/files/$file"
    done

    rules='{yaml-files: ["*"], rules: {key-duplicates: enable}}'
    (cd "$work/files" && PYTHONUTF8=1 yamllint -f parsable -d "$rules" . > "$work/lint" 2> /dev/null) && return
    if [ ! -s "$work/lint" ]; then
        # Unlike yamllint, the chart names a file that is not text.
        render "$folder" > /dev/null
        fail "yamllint cannot read values.yaml or a file in tenants/. Save them as UTF-8."
    fi
    cat "$work/lint" >&2
    fail "correct the lines above. Merge the sections of a repeated key, and put a value with {{ into quotes."
}

[ $# -le 1 ] || fail "usage: sh $0 [TENANT]"
check_repeated_keys
if [ $# -eq 1 ]; then
    values=$(render "$folder" --set output=values --set-literal "tenant=$1")
    printf '%s\n' "$values" | sed 1,2d
    exit
fi

check_compressed_manifests
render "$folder" > "$work/fleet"
render "$folder" --set output=settings > "$work/settings"

# Flux stores the folder and its objects in one Secret of at most 1 MiB, compressed and then in base64.
if grep -qx 'tool: flux' "$work/settings"; then
    size=$({ cat "$work/fleet"; find "$folder/" -name .git -prune -o -type f -exec cat {} + | base64; } | gzip | wc -c)
    [ "$((size / 1024))" -le 600 ] ||
        fail "the compressed fleet has $((size / 1024)) KiB, and the limit with Flux is 600 KiB. Move large values from the tenants' files to the shared extraObjects."
fi

if [ -z "${CHART:-}" ]; then
    chart=$(sed -n 's/^chart: //p' "$work/settings")
    version=$(sed -n 's/^version: //p' "$work/settings")
    helm pull "$chart" --version "$version" --untar --untardir "$work" > "$work/pull" 2>&1 ||
        fail "cannot pull $chart. Check chart in values.yaml, run helm registry login, or set CHART. $(cat "$work/pull")"
    CHART=$work/hosted-control-plane
fi
[ -e "$CHART" ] || fail "CHART is $CHART, which does not exist. Set it to the path of the chart, or unset it."

mkdir "$work/values" "$work/errors"
render "$folder" --set output=values > "$work/all"
awk -v folder="$work/values" '
    /^# The values of the release / { close(file); file = folder "/" $7 }
    /^---$/ { next }
    file { print > file }' "$work/all"

# The management cluster is taken to have the optional APIs that the values need.
export CHART work
# shellcheck disable=SC2016 # The inner shell expands the variables.
find "$work/values" -type f | sed 's,.*/,,' | xargs -r -n 1 -P "$(getconf _NPROCESSORS_ONLN)" sh -c '
    if helm template "$1" "$CHART" --namespace "tenant-$1" --values "$work/values/$1" --kube-version 1.37.0 \
        --api-versions gateway.networking.k8s.io/v1/TLSRoute \
        --api-versions controlplane.pilothouse.io/v1alpha1/PilothouseControlPlane \
        > /dev/null 2> "$work/errors/$1"
    then
        rm "$work/errors/$1"
    fi' sh

total=$(($(find "$work/values" -type f | wc -l)))
rejected=$(find "$work/errors" -type f | sed 's,.*/,,' | sort)
if [ -z "$rejected" ]; then
    echo "The chart accepts all $total tenants."
    exit
fi

# A mistake in the shared values gives every tenant the same error.
for tenant in $(echo "$rejected" | head -n 3); do
    printf 'The tenant %s:\n%s\n\n' "$tenant" "$(grep -v -e '^Use --debug' -e '^$' "$work/errors/$tenant")" >&2
done
fail "the chart rejects the values of these tenants: $(echo "$rejected" | paste -s -d ' ' -)"
