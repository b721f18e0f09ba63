// Package podauth authenticates callers against a Kubernetes cluster. A [Cluster] implements [csr.Cluster]: it verifies
// tokens with that cluster's keys only, and watches its pods, so that a typical request needs no API call.
//
//	client, err := NewClient("kubeconfig.yaml")
//	cluster, err := New(Config{
//		Name:      "Kubernetes",
//		Issuer:    "https://kubernetes.default.svc",
//		Audiences: []string{"istio-ca"},
//		Client:    client,
//	})
//	go cluster.Run(ctx)
//	caller, err := cluster.Authenticate(ctx, token)
//
// The [PodIndex] tells rotations which pods and nodes still exist, and the [Inspector] describes pods to admins.
//
// Package csr/satoken verifies the token itself. This package supplies the keys, requests a TokenReview where
// configured, and checks the pod on every call.
//
// A pod is live while it has the token's UID, node and service account, is Pending or Running, and is at most 60 s past
// its deletion time, the same leeway that the API server gives. For a pod that the watch has not seen, one bounded
// request fetches the pod; if it fails, the caller is told to retry.
//
// While the watch is broken, its last state answers for the pods that it has, for up to [Config.MaxOutage]. Their
// tokens then count if they were valid when the watch broke. After 60 s the cluster reports that it is cut off. Other
// clusters are not affected.
//
// The package rejects tokens of pods that are deleted, on another node or unknown, and an API server whose certificate
// is not verified. It only authenticates; package csr authorizes.
//
// The client needs these permissions: get, list and watch pods; create tokenreviews unless TokenReview is [Never]; get
// /openid/v1/jwks (ClusterRole system:service-account-issuer-discovery) unless the keys come from a file. It also
// lists and watches nodes if it may.
//
// Anyone who can write the JWKS file or impersonate the API server can impersonate any caller of this cluster, but none
// of another.
package podauth
