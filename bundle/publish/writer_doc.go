// Package kube publishes roots in a Kubernetes cluster: two ClusterTrustBundles, and ConfigMaps in each selected
// namespace. It is level-triggered, retries failures indefinitely with backoff, and runs only on the leader.
//
// Writes use server-side apply under their own field manager, which preserves other keys, labels and annotations.
// Modified fields are restored. Fields that another manager owned first are reported, and taken over only if the config
// says so. A manager that keeps overwriting a key (three times in ten minutes) is reported and left alone, because two
// publishers fighting is worse for readers than either.
//
// Objects are never deleted, since their readers would be left without roots.
//
// # Objects
//
// A ClusterTrustBundle is written as v1, or else as v1beta1. The ConfigMap istio-ca-root-cert has root-cert.pem, and is
// written with configMaps.istio or publishing.istio. A deleted object is restored.
//
// # Other writers
//
//   - If another field manager wrote an object first, Chancery does not change it, and reports publishing.failing. A
//     rotation waits for that object only if it is the live ClusterTrustBundle, one of Istio's under publishing.istio,
//     or a ConfigMap that Chancery itself reads. The finding says which objects hold a gate.
//   - Chancery itself reads chancery-roots in the namespaces of nodeAgents, except ztunnel's, and with kubernetesAdmins
//     in the servers' namespace. If such a copy lacks a root, it holds the gate readers, even if namespaceSelector
//     excludes it. New agents or kubectl chancery could otherwise not connect after the rotation.
//   - Chancery also reports a namespace in which a quota or an admission policy refuses the ConfigMap. A rotation waits
//     for that namespace only if the server has seen roots in the ConfigMap there since it started.
//   - Two CAs in one cluster need different fieldManager values, and different names or namespaces.
//
// The default field manager is chancery-TRUSTDOMAIN. When you change trustDomain after a migration, the servers take
// over the objects that they wrote under another name. They recognize those by the CA pin, or else by the manager's
// name together with the roots. So they leave alone the objects of another CA that has the old trust domain. If you set
// or change fieldManager, they take over nothing: set publishing.force until status has no finding.
package publish
