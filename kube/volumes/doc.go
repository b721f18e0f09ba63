// Package volumes has what the CSI driver, the servers and the commands know about the driver's volumes: their
// attributes, the memory that their CRLs take, and the check of a pod's spec.
//
// The check only warns, and must not warn about a correct pod:
//
//   - An init container that runs to completion may use a subPath, because it gets the current file when it starts.
//   - Only PostgreSQL's programs refuse a key for its mode. The check recognizes them by their image, or by the setting
//     ssl_key_file. It misses a renamed image whose settings are in a ConfigMap.
//   - A template lacks an fsGroup that an admission controller adds to its pods, as OpenShift's does. So it gets the
//     warning about the mode, and its pods do not.
//
// The driver ignores an unknown attribute or value, so "file: pem" gives a pod the socket. Only an unknown value of the
// attribute files keeps the pod from starting. A socket under a subPath is lost when the agent restarts.
//
// The admission webhook warns in the servers' own cluster, outside kube-system. The API server sends it only pods and
// workloads whose volume could have a mistake, and objects with the annotation of package reload. If no server answers
// within 2 seconds, the object is admitted without a warning.
//
// # Volumes with files
//
// A volume with files is a tmpfs that only its pod mounts, and that is removed with the pod. It has the pod's first
// identity in place of the agent's socket, in the format pem or pkcs12. Without an fsGroup, or with 0, the key has mode
// 0644. With one, only root and that group can read it. A driver that replaces another continues to renew the files.
//
// # Memory
//
// A driver without a memory limit assumes 256Mi. If the CRLs do not fit, all volumes of the node get shorter ones, with
// 10,000 or else 1,000 entries. Those are current, and cover every issuer. SVIDs still renew, pods still start, and
// `chancery revoke` warns. The whole CRLs return as soon as they fit.
//
// A server cannot shorten the CRL of a sibling, of another cluster of a fleet, or of an issuer whose key is gone. If
// those do not fit either, the driver leaves out the largest ones, so that it can keep running.
//
// # When the chart installs the webhook
//
// The webhook needs the Helm value policy.enabled, which is the default. If server.config.policy.clusters is set, the
// chart installs the webhook only if it also validates policies, as with policy.webhook=true or mesh.enabled. With
// other clusters in that list, the servers would not know which cluster calls, and would refuse to start.
package volumes
