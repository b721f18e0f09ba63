// Package platforms installs the chart on a real API server that imitates the restrictions of managed platforms, as
// docs/install/platforms.md describes them. There is no kubelet: pods are only admitted, and servers run as local
// processes.
package platforms
