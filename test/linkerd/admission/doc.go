// Package admission tests Linkerd's kinds on a real API server: a server's watch, statuses and webhook, with the CRDs,
// permissions and config that the Helm chart renders.
package admission
