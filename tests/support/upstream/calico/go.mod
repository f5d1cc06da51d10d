module pilothouse.test/components/calico

go 1.26.3

require github.com/tigera/operator v1.42.3
