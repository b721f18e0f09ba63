// Package delivery defines an extension of the SPIFFE Workload API, with which a client acknowledges responses and
// tells the CA's own trust domains from federated ones.
package delivery

//go:generate sh ../generate.sh chancery_delivery.proto
