package policytest

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/policy"
)

type object = map[string]any

// YAML returns the policies of a set as Istio objects. The mesh's settings and broken policies, which no such object
// can express, become comments.
func YAML(s *policy.Set) (string, error) {
	var out strings.Builder
	fmt.Fprintf(&out, "# mesh: trustDomains %v, foreign %v, paths %s, several providers %v\n", s.Mesh.TrustDomains,
		s.Mesh.Federated, s.Mesh.Paths, s.Mesh.SeveralProviders)
	objects := []object{peerAuthentication(s.Peer)}
	for _, r := range s.Requests {
		var rules []any
		for _, rule := range r.Rules {
			o := object{"issuer": rule.Issuer, "jwks": rule.JWKS}
			if len(rule.Audiences) > 0 {
				o["audiences"] = rule.Audiences
			}
			if rule.Required {
				o["presence"] = "REQUIRED"
			}
			rules = append(rules, o)
		}
		objects = append(objects, header(r.Ref, object{"jwtRules": rules}))
	}
	for _, a := range s.Authorizations {
		if a.Broken != "" {
			fmt.Fprintf(&out, "# broken: %s\n", a.Ref)
			continue
		}
		objects = append(objects, Authorization(a))
	}
	for _, o := range objects {
		y, err := yaml.Marshal(o)
		if err != nil {
			return "", err
		}
		out.WriteString("---\n" + string(y))
	}
	return out.String(), nil
}

// header returns an Istio object with a reference's kind and name, and a spec.
func header(r policy.Ref, spec object) object {
	return object{"apiVersion": "security.istio.io/v1", "kind": r.Kind, "metadata": object{"name": r.Name, "namespace": r.Namespace}, "spec": spec}
}

// peerAuthentication returns the Istio object that sets a workload's mTLS modes.
func peerAuthentication(p policy.PeerModes) object {
	spec := object{"selector": object{"matchLabels": object{"app": "web"}}, "mtls": object{"mode": string(p.Mode)}}
	if len(p.Ports) > 0 {
		ports := object{}
		for port, mode := range p.Ports {
			ports[fmt.Sprint(port)] = object{"mode": string(mode)}
		}
		spec["portLevelMtls"] = ports
	}
	return header(policy.Ref{Kind: "PeerAuthentication", Namespace: Namespace, Name: "peer"}, spec)
}

// Authorization returns one policy as an Istio AuthorizationPolicy.
func Authorization(a *policy.Authorization) object {
	spec := object{"action": string(a.Action)}
	if a.Provider != "" {
		spec["provider"] = object{"name": a.Provider}
	}
	var rules []any
	for _, r := range a.Rules {
		rule := object{}
		for key, clauses := range map[string][]policy.Clause{"from": r.From, "to": r.To} {
			inner := map[string]string{"from": "source", "to": "operation"}[key]
			var list []any
			for _, c := range clauses {
				fields := object{}
				for _, m := range c {
					name := names[m.Field]
					if len(m.Values) > 0 {
						fields[name] = texts(m.Values)
					}
					if len(m.Not) > 0 {
						fields["not"+strings.ToUpper(name[:1])+name[1:]] = texts(m.Not)
					}
				}
				list = append(list, object{inner: fields})
			}
			if len(list) > 0 {
				rule[key] = list
			}
		}
		var when []any
		for _, m := range r.When {
			c := object{"key": condition(m)}
			if len(m.Values) > 0 {
				c["values"] = texts(m.Values)
			}
			if len(m.Not) > 0 {
				c["notValues"] = texts(m.Not)
			}
			when = append(when, c)
		}
		if len(when) > 0 {
			rule["when"] = when
		}
		rules = append(rules, rule)
	}
	if len(rules) > 0 {
		spec["rules"] = rules
	}
	o := header(a.Ref, spec)
	if a.DryRun {
		o["metadata"].(object)["annotations"] = object{"istio.io/dry-run": "true"}
	}
	return o
}

// names has Istio's name of each field in a source or an operation, and conditions has its key in a condition.
var (
	names = map[policy.Field]string{
		policy.FieldPrincipal: "principals", policy.FieldNamespace: "namespaces", policy.FieldServiceAccount: "serviceAccounts", policy.FieldTrustDomain: "trustDomains",
		policy.FieldSourceIP: "ipBlocks", policy.FieldRemoteIP: "remoteIpBlocks", policy.FieldRequestPrincipal: "requestPrincipals",
		policy.FieldHost: "hosts", policy.FieldMethod: "methods", policy.FieldPath: "paths", policy.FieldPort: "ports",
	}
	conditions = map[policy.Field]string{
		policy.FieldPrincipal: "source.principal", policy.FieldNamespace: "source.namespace", policy.FieldServiceAccount: "source.serviceAccount",
		policy.FieldTrustDomain: "source.trustDomain", policy.FieldSourceIP: "source.ip", policy.FieldRemoteIP: "remote.ip", policy.FieldDestinationIP: "destination.ip",
		policy.FieldPort: "destination.port", policy.FieldSNI: "connection.sni", policy.FieldRequestPrincipal: "request.auth.principal",
		policy.FieldAudience: "request.auth.audiences", policy.FieldPresenter: "request.auth.presenter",
	}
)

// condition returns Istio's key for a match under "when".
func condition(m policy.Match) string {
	switch m.Field {
	case policy.FieldHeader:
		return "request.headers[" + m.Key[0] + "]"
	case policy.FieldClaim:
		return "request.auth.claims[" + strings.Join(m.Key, "][") + "]"
	case policy.FieldMetadata:
		return "experimental." + m.Key[0] + "[" + m.Key[1] + "]"
	}
	return conditions[m.Field]
}

// texts returns values in Istio's notation, such as "abc*" for a prefix.
func texts(values []policy.Value) []any {
	var all []any
	for _, v := range values {
		switch v.Type {
		case policy.Prefix:
			all = append(all, v.Text+"*")
		case policy.Suffix:
			all = append(all, "*"+v.Text)
		case policy.Present:
			all = append(all, "*")
		case policy.Network:
			all = append(all, v.Net.String())
		case policy.Port:
			all = append(all, fmt.Sprint(v.Number))
		default:
			all = append(all, v.Text)
		}
	}
	return all
}

// String returns a query in one paragraph.
func (q Query) String() string {
	var out strings.Builder
	peer := q.Peer.ID.String()
	if peer == "" {
		peer = "plain text"
		if q.PlainTLS {
			peer = "TLS without a certificate"
		}
	}
	fmt.Fprintf(&out, "%s, from %s (client %s), server name %q, to %s, metadata %v, external %d", peer, q.Peer.Source, q.Peer.Remote, q.Peer.ServerName,
		q.Destination, q.Peer.Metadata, q.External)
	if r := q.Request; r != nil {
		fmt.Fprintf(&out, "\n%s %s host %s", r.Method, r.Path, r.Host)
		for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
			if name != "authorization" { // the claims are printed instead
				fmt.Fprintf(&out, "\n%s: %q", name, r.Headers[name])
			}
		}
		fmt.Fprintf(&out, "\nclaims %v bad token %q", r.Claims, r.BadToken)
	}
	return out.String()
}
