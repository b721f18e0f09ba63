// Package podids gives pods the registrations that a cluster's ClusterSPIFFEID objects describe.
//
// Nothing is stored. Each list for a node agent, and each request for an SVID, renders the pod's IDs anew from the
// watched objects, so all refusals apply at the time of signing.
//
// The Renderer first derives what SPIRE would serve, and then marks what Chancery refuses. So a refusal never gives a
// pod an ID that SPIRE would not, such as that of a fallback object.
//
// # What a pod gets
//
// The Workload API serves one SVID for each matching object, that of the oldest object first. The SVID of the pod's
// service account comes last, unless an object renders the same ID. A pod gets at most 8 IDs from objects. chancery why
// shows them.
//
//   - Over SDS, request an object's SVID by its SPIFFE ID. The name default, policies and secure naming use the service
//     account's.
//   - Only the node agent serves the other IDs.
//   - A pod that no object selects still gets its service account's ID.
//   - Revoking a service account also revokes and blocks the other IDs of its pods.
//   - A migration moves each ID by its own path. A template may name the former trust domain.
//
// Of several objects with one hint, the oldest counts. The first DNS name is the common name. With autoPopulateDNSNames
// and no dnsNameTemplates, the authors of the pod's Services therefore choose the common name. "chancery spire pods"
// names the pods that gain an ID or a federated bundle, and those whose Istio proxy needs federateROOTCA.
//
// If a machine or a registration takes an ID later, the pod's agent withdraws it. The certificate stays valid until it
// expires or is revoked.
//
// # Templates
//
// Templates can use these values. With any other field of a pod, the object gives no ID.
//
//   - .TrustDomain, .ClusterName and .ClusterDomain;
//   - Name, GenerateName, Namespace, UID, Labels, Annotations and OwnerReferences of .PodMeta and .NodeMeta;
//   - ServiceAccountName, NodeName, Hostname and Subdomain of .PodSpec, and Name and Image of its Containers;
//   - all of .NodeSpec.
//
// An object gives no ID if a template has the action "template" or "block", a nested "range", or a "range" over
// anything but a list or map field.
//
// A template fails for a pod if it, or a function in it, yields more than 2,048 bytes. A width in printf must be a
// number below 1,000.
//
// A pod gets no ID from objects if its annotations and these other fields exceed 16 KiB. The last applied configuration
// of kubectl does not count, and templates cannot read it.
package podids
