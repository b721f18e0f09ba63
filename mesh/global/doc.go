// Package global holds what clusters offer each other of their global Services, and checks it.
//
// Another cluster is not trusted. An Export therefore has no way to ask for plaintext or to name a namespace or a trust
// domain, and a Source keeps only the addresses and the amounts that the local config allows.
//
// # Which Services and endpoints are shared
//
// Two clusters exchange endpoints only if the config of each lists both. The label istio.io/global selects the
// Services, unless serviceScopeConfigs is set for ztunnel, whose rules then select them. A cluster exports only the
// endpoints that are ready and take mutual TLS. Ports are matched by the Service's port number. A CA that follows a
// parent and serves several clusters exports to the fleet only the cluster that has its name at the parent.
//
// A client accepts the service accounts that serve the Service in any of the clusters, but only in the Service's
// namespace. The server's proxy enforces the policies of its own cluster, and `chancery why` does not evaluate those.
//
// # Which endpoint a proxy uses
//
// A proxy first uses the ready endpoints of its own cluster, in the order of their topology hints. Then it uses the
// ready endpoints of all other clusters, in equal shares. It uses terminating local endpoints only if both groups are
// empty. A machine's traffic stays local if its CA serves several clusters and policy.isolateClusters is not set.
//
// If a cluster's servers or its API server stop, the others keep its last endpoints, also across a restart. Proxies
// avoid those that are dead. No server checks the network between the pods.
package global
