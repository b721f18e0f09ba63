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
package volumes
