// Prints the chart's node-configuration-types.json: the type of each field in the configuration of
// the kubelet and of kube-proxy. Run it in the newest kubernetes-node module:
//
//	go run ../configuration-types/main.go
package main

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	proxy "k8s.io/kube-proxy/config/v1alpha1"
	kubelet "k8s.io/kubelet/config/v1beta1"
)

// describe returns the name of a scalar type, a list with the type of its items, or a map of fields.
// The field "*" stands for any key.
func describe(t reflect.Type) any {
	switch {
	case t == reflect.TypeFor[metav1.Duration]():
		return "duration"
	case reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()):
		return "any"
	}
	switch t.Kind() {
	case reflect.Pointer:
		return describe(t.Elem())
	case reflect.Slice:
		return []any{describe(t.Elem())}
	case reflect.Map:
		return map[string]any{"*": describe(t.Elem())}
	case reflect.Struct:
		fields := map[string]any{}
		for _, field := range reflect.VisibleFields(t) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if name != "" && name != "-" {
				fields[name] = describe(field.Type)
			}
		}
		return fields
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	case reflect.Float32, reflect.Float64:
		return "number"
	default:
		return "integer"
	}
}

func main() {
	text, err := json.MarshalIndent(map[string]any{
		"nodes.kubeletConfiguration":     describe(reflect.TypeFor[kubelet.KubeletConfiguration]()),
		"addons.kubeProxy.configuration": describe(reflect.TypeFor[proxy.KubeProxyConfiguration]()),
	}, "", " ")
	if err != nil {
		panic(err)
	}
	fmt.Println(string(text))
}
