// Package destinationrule parses Istio's DestinationRules, and selects those of each service. Only their TLS settings
// apply. A rule that is invalid, or has a restriction that Chancery cannot enforce, closes the traffic that it targets.
//
// # What a rule does
//
// A DestinationRule overrides automatic mTLS for a Service. Chancery applies only the rule's `trafficPolicy.tls` and
// the TLS settings in its `portLevelSettings`. The settings for a port inherit nothing from the rest of the rule.
//
// Rules apply only to Services and to the hosts that ServiceEntries open. For another host, a rule that requires TLS
// makes proxies refuse plaintext.
//
// The rule's mode selects the kind of connection:
//
//   - No `tls`: automatic mTLS.
//   - `DISABLE`, or `tls` without a mode: plaintext.
//   - `ISTIO_MUTUAL`: mTLS to every endpoint. `subjectAltNames` replace the service's identities.
//   - `SIMPLE`, `MUTUAL`: TLS as set by `sni`, `subjectAltNames` and `insecureSkipVerify`. `caCertificates`,
//     `clientCertificate` and `privateKey` name files in the proxy's file system, and `credentialName` a mounted
//     Secret.
//
// The other fields have no effect, or are refused:
//
//   - `loadBalancer`, `connectionPool`, `outlierDetection`, `retryBudget`, `subsets`, and TLS fields that the mode does
//     not use: Chancery ignores them, and names them in a warning.
//   - `caCertCredentialName`, `caCrl`, `tunnel`, `proxyProtocol`, a subset that requires other TLS settings than its
//     rule, and unknown fields: the rule is invalid.
//
// # Invalid rules
//
// If a rule has never been valid, its host is closed for the clients that the rule would apply to. If the server cannot
// even read the rule's host, it closes everything that the rule might have meant.
//
// # Certificate files
//
// Only clients in the rule's own namespace use its files. For clients in other namespaces, the ports that would need
// those files are closed. This restriction does not apply to rules in the root namespace. Any rule may set
// `caCertificates` to `system` or `/etc/ssl/certs/ca-certificates.crt`, because these values name the default roots and
// do not count as files.
//
// # Which rule applies
//
// A client uses only one rule for each service. Among the rules whose `exportTo` and `workloadSelector` include the
// client, it chooses in this order:
//
//  1. Namespace. The client's namespace comes first, then the service's, and then `mesh.rootNamespace`. For a client in
//     the root namespace, the first step considers only rules that are not exported.
//  2. Host. Within a namespace, the most specific host wins. Unlike in Istio, a rule that does not apply to the client
//     never hides another rule.
//  3. Content. For the same host, a rule with a `trafficPolicy` comes first, and then a rule with a `workloadSelector`.
//  4. Age. The older rule wins if the newer one has the same `exportTo` or a wider one. Otherwise the newer rule wins.
//     Names break ties.
package destinationrule
