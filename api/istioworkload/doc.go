// Package istioworkload is the generated code of the workloads and services that ztunnel reads.
package istioworkload

//go:generate sh ../generate.sh istio_workload.proto service_scope.proto
