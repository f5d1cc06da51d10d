#!/usr/bin/env bash
# Helm 4.2.0: with a valid values.schema.json, the error for a `propertyNames` rule does not give the
# path of the rejected map. The path is empty, or that of an unrelated value.
#
# Output seen for a rule on `section.checked`:
#   - at '': invalid propertyName 'b'
#
# So the Pilothouse chart's schema lists keys under `properties`, and the `chart` suite tests that
# errors name their key.
set -euo pipefail

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge kubernetes-helm=4.2.0

mkdir "$directory/chart"
cd "$directory/chart"
echo '{apiVersion: v2, name: demo, version: 1.0.0}' >Chart.yaml
echo '{section: {checked: {b: 1}, other: 1}}' >values.yaml
cat >values.schema.json <<'END'
{"properties": {"section": {"properties": {
  "checked": {"propertyNames": {"enum": ["a"]}},
  "other": {"type": "integer"}
}}}}
END

# The path can depend on the order in which Go iterates over a map.
output=$(for _ in {1..30}; do HOME="$directory" ../env/bin/helm template . 2>&1 || true; done)
errors=$(grep "invalid propertyName 'b'" <<<"$output" | sort --unique)
echo "$errors"
grep --quiet --invert-match "at '/section/checked'" <<<"$errors"
