package policy

import "time"

// Ref names the object that something comes from.
type Ref struct {
	// Group is the API group. It is empty for Istio's kinds, and for defaults.
	Group     string `json:"group,omitempty"`
	Kind      string `json:"kind"` // such as AuthorizationPolicy
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
}

// String returns KIND NAMESPACE/NAME, with the kind as GroupKind has it.
func (r Ref) String() string {
	if r.Kind == KindDefault && r.Namespace == "" {
		return "default " + r.Name
	}
	return r.GroupKind() + " " + r.Namespace + "/" + r.Name
}

// GroupKind returns KIND.GROUP, or KIND if there is no group.
func (r Ref) GroupKind() string {
	if r.Group == "" {
		return r.Kind
	}
	return r.Kind + "." + r.Group
}

// Target selects the workloads that an object applies to.
type Target struct {
	// Namespace limits the target to one namespace. Empty means all, for an object in the root namespace.
	Namespace string `json:"namespace,omitempty"`
	// Labels must all be on the workload. None: each workload of the namespace.
	Labels map[string]string `json:"labels,omitempty"`
	// Refs, if set, limit the target to gateways and waypoints that serve one of these.
	Refs []TargetRef `json:"refs,omitempty"`
}

// Selects reports whether a workload has the target's labels. A target with Refs requires none. Namespace is not
// checked.
func (t *Target) Selects(labels map[string]string) bool {
	if len(t.Refs) > 0 {
		return true
	}
	for k, v := range t.Labels {
		if got, ok := labels[k]; !ok || got != v {
			return false
		}
	}
	return true
}

// TargetRef names a Service, ServiceEntry, Gateway or GatewayClass.
type TargetRef struct {
	Group     string `json:"group,omitempty"`
	Kind      string `json:"kind"`
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
}

// Action is what a policy does with what its rules match.
type Action string

// Actions, in evaluation order: CUSTOM, AUDIT, DENY, ALLOW.
const (
	Allow  Action = "ALLOW"
	Deny   Action = "DENY"
	Audit  Action = "AUDIT"
	Custom Action = "CUSTOM"
)

// Authorization is one policy that allows, denies, audits, or delegates to a provider.
type Authorization struct {
	Ref      Ref       `json:"ref"`
	Created  time.Time `json:"created,omitzero"`
	Target   Target    `json:"target"`
	Action   Action    `json:"action"`
	Provider string    `json:"provider,omitempty"` // for Custom
	// DryRun reports the decision without enforcing it.
	DryRun bool `json:"dryRun,omitempty"`
	// Rules: one that matches is enough. None: the policy never matches.
	Rules []Rule `json:"rules,omitempty"`
	// Broken is the error of an invalid object with no earlier valid version. Such a policy denies all traffic to its
	// target.
	Broken string `json:"broken,omitempty"`
}

// Mode is a port's mTLS mode.
type Mode string

// mTLS modes. Unset inherits from the wider scope; the default is Permissive.
const (
	Unset      Mode = ""
	Disable    Mode = "DISABLE"
	Permissive Mode = "PERMISSIVE"
	Strict     Mode = "STRICT"
)

// PeerAuthentication sets the mTLS mode of its target's workloads.
type PeerAuthentication struct {
	Ref     Ref             `json:"ref"`
	Created time.Time       `json:"created,omitzero"`
	Target  Target          `json:"target"`
	Mode    Mode            `json:"mode,omitempty"`
	Ports   map[uint16]Mode `json:"ports,omitempty"` // workload ports, not Service ports
	Broken  string          `json:"broken,omitempty"`
}

// RequestAuthentication lists the tokens that its target's workloads verify. A request with an invalid token is
// rejected. One without a token is accepted, unless a rule is Required.
type RequestAuthentication struct {
	Ref     Ref       `json:"ref"`
	Created time.Time `json:"created,omitzero"`
	Target  Target    `json:"target"`
	Rules   []JWTRule `json:"rules"`
	Broken  string    `json:"broken,omitempty"`
}

// JWTRule is one issuer of tokens.
type JWTRule struct {
	Issuer    string   `json:"issuer"`
	Audiences []string `json:"audiences,omitempty"` // one is enough; none: any
	// JWKSURI is where the keys are fetched; JWKS the key set itself, or the last one that was fetched.
	JWKSURI string `json:"jwksUri,omitempty"`
	JWKS    string `json:"jwks,omitempty"`
	// Token locations. If all three are empty: the Authorization header with "Bearer ", and the access_token parameter.
	FromHeaders           []JWTHeader     `json:"fromHeaders,omitempty"`
	FromParams            []string        `json:"fromParams,omitempty"`
	FromCookies           []string        `json:"fromCookies,omitempty"`
	OutputPayloadToHeader string          `json:"outputPayloadToHeader,omitempty"`
	OutputClaimToHeaders  []ClaimToHeader `json:"outputClaimToHeaders,omitempty"`
	ForwardOriginalToken  bool            `json:"forwardOriginalToken,omitempty"`
	Timeout               time.Duration   `json:"timeout,omitempty"` // in nanoseconds, for fetching keys
	SpaceDelimitedClaims  []string        `json:"spaceDelimitedClaims,omitempty"`
	At                    string          `json:"at,omitempty"`
	// Required rejects an HTTP request that lacks this rule's token, whatever other tokens it has.
	Required bool `json:"required,omitempty"`
}

// Accepts reports whether the rule is for an issuer's tokens. A rule without an issuer accepts any, as in Envoy.
func (r JWTRule) Accepts(issuer string) bool { return r.Issuer == "" || r.Issuer == issuer }

// JWTHeader is a header that may have a token, after Prefix.
type JWTHeader struct {
	Name   string `json:"name"`
	Prefix string `json:"prefix,omitempty"`
}

// ClaimToHeader is a claim of a verified token that the workload gets as a header.
type ClaimToHeader struct {
	Header string `json:"header"`
	Claim  string `json:"claim"`
}

// Mesh holds the mesh-wide settings that affect all policies.
type Mesh struct {
	// RootNamespace holds the objects that apply to all namespaces. Default istio-system.
	RootNamespace string `json:"rootNamespace"`
	// TrustDomains are the trust domains treated as local, the current one first. Federated are the domains of other
	// meshes.
	TrustDomains []string `json:"trustDomains"`
	Federated    []string `json:"foreign,omitempty"`
	// Lineage lists those of TrustDomains that are the CA's own names in migrations, rather than configured aliases.
	// Package attach applies it to the policies of a set, with Follow. Encode omits it.
	Lineage []string `json:"lineage,omitempty"`
	// Providers of CUSTOM, by name.
	Providers map[string]Provider `json:"providers,omitempty"`
	// SeveralProviders lets one workload's CUSTOM policies name several providers. Otherwise such a workload denies
	// what they match.
	SeveralProviders bool              `json:"severalProviders,omitempty"`
	Paths            PathNormalization `json:"paths"`
	// Compat "istio" adopts Istio's behavior where it fails open: see Mesh.Spellings.
	Compat string `json:"compat,omitempty"`
	// TLS and RegistryOnly, which is Istio's outboundTrafficPolicy, reach agents with the destinations. Encode omits them.
	TLS          MeshTLS `json:"tls,omitzero"`
	RegistryOnly bool    `json:"-"`
}

// Provider is an external authorizer.
type Provider struct {
	// Type is "grpc", "http", or "agent": the node's agent, which answers from the workload's other policies.
	Type string `json:"type"`
	// Service is [NAMESPACE/]HOST.
	Service       string        `json:"service,omitempty"`
	Port          uint16        `json:"port,omitempty"`
	Timeout       time.Duration `json:"timeout,omitempty"` // nanoseconds; 0: 600 s
	FailOpen      bool          `json:"failOpen,omitempty"`
	StatusOnError int           `json:"statusOnError,omitempty"` // an HTTP status; 0: 403
	// How much of the request body is sent to the provider.
	MaxBodyBytes uint32 `json:"maxBodyBytes,omitempty"`
	PartialBody  bool   `json:"partialBody,omitempty"`
	PackAsBytes  bool   `json:"packAsBytes,omitempty"`
	// For type "http", as in Istio's envoyExtAuthzHttp.
	PathPrefix                 string            `json:"pathPrefix,omitempty"`
	IncludeRequestHeaders      []string          `json:"includeRequestHeaders,omitempty"`
	IncludeAdditionalHeaders   map[string]string `json:"includeAdditionalHeaders,omitempty"`
	HeadersToUpstreamOnAllow   []string          `json:"headersToUpstreamOnAllow,omitempty"`
	HeadersToDownstreamOnAllow []string          `json:"headersToDownstreamOnAllow,omitempty"`
	HeadersToDownstreamOnDeny  []string          `json:"headersToDownstreamOnDeny,omitempty"`
	// Invalid is why the provider is unusable. Requests that match its CUSTOM policies are denied.
	Invalid string `json:"invalid,omitempty"`
}

// Workload is what policies apply to.
type Workload struct {
	Namespace      string            `json:"namespace"`
	ServiceAccount string            `json:"serviceAccount,omitempty"`
	Name           string            `json:"name,omitempty"` // the pod's name, for display
	Labels         map[string]string `json:"labels,omitempty"`
	// Gateway is the Gateway object that this proxy implements, or nil to go by Labels; see EffectiveGateway. Only
	// gateways match Target.Refs.
	Gateway *Gateway `json:"gateway,omitempty"`
	// Cluster tells apart pods with the same name. It is empty if unknown, and only an input, like Pod.
	Cluster string `json:"-"`
	// Pod is nil if the workload's pod is unknown. It is only an input: a Set's Workload never has it.
	Pod *Pod `json:"pod,omitempty"`
}

// Pod holds the parts of a pod, besides its labels, that port policies depend on.
type Pod struct {
	// OwnerKind and OwnerName identify the controller, such as a Deployment.
	OwnerKind string `json:"ownerKind,omitempty"`
	OwnerName string `json:"ownerName,omitempty"`
	// Annotations are those that set default policies.
	Annotations map[string]string `json:"annotations,omitempty"`
	// PortNames has the TCP ports with each name.
	PortNames map[string][]uint16 `json:"portNames,omitempty"`
	// Probes has the sorted paths of each port's HTTP probes, without query.
	Probes map[uint16][]string `json:"probes,omitempty"`
}

// Gateway is a proxy of the Gateway API.
type Gateway struct {
	Name  string `json:"name"` // in the workload's namespace
	Class string `json:"class,omitempty"`
	// A Waypoint gets policies only by Target.Refs, never by Labels. Services are those that it serves; see
	// Workload.Serves.
	Waypoint bool        `json:"waypoint,omitempty"`
	Services []TargetRef `json:"services,omitempty"`
}

// Set is all policies that apply to one workload. It is what an agent receives, and the input for deciding and
// compiling. It must not be changed once built.
type Set struct {
	// Generation increases with each change of the set. It is comparable only within one source.
	Generation uint64   `json:"generation"`
	Workload   Workload `json:"workload"`
	Mesh       Mesh     `json:"mesh"`
	// Authorizations in the order of namespace, then name, trust domain aliases not yet expanded.
	Authorizations []*Authorization `json:"authorizations,omitempty"`
	// Requests in the order of namespace, then name.
	Requests []*RequestAuthentication `json:"requests,omitempty"`
	// Peer is the mTLS mode, merged over all scopes.
	Peer PeerModes `json:"peer"`
	// Ports are sorted by port.
	Ports []PortPolicy `json:"ports,omitempty"`
}

// JWTRules returns the rules of all Requests, in order.
func (s *Set) JWTRules() (all []JWTRule) {
	for _, r := range s.Requests {
		all = append(all, r.Rules...)
	}
	return all
}

// PeerModes holds a workload's mTLS modes.
type PeerModes struct {
	Mode  Mode            `json:"mode"` // never Unset
	From  *Ref            `json:"from,omitempty"`
	Ports map[uint16]Mode `json:"ports,omitempty"` // never Unset
	// PortsFrom is the object that sets Ports.
	PortsFrom *Ref `json:"portsFrom,omitempty"`
}

// Problem is an error or warning about an object.
type Problem struct {
	Field   string `json:"field,omitempty"` // such as spec.rules[0].to[0].operation.ports[1]
	Message string `json:"message"`
}

// String returns the field and the message.
func (p Problem) String() string {
	if p.Field == "" {
		return p.Message
	}
	return p.Field + ": " + p.Message
}

// Object is a parsed policy. Exactly one of Authorization, Peer, Request and Spec is set. If there are Errors, only
// Spec can be set.
type Object struct {
	Ref      Ref
	Source   string // file:line, or the cluster
	Resource string // resourceVersion; empty from files
	// Target is set as far as it could be parsed, even if the object has errors.
	Target        Target
	Authorization *Authorization
	Peer          *PeerAuthentication
	Request       *RequestAuthentication
	// Spec is the content of an object that an attach.Resolver interprets, as far as it could be parsed.
	Spec any
	// NoFallback marks an object that only grants access. An invalid update revokes that, instead of leaving the last
	// valid version in effect.
	NoFallback bool
	// Advisory marks a dry run or an AUDIT policy. It restricts nothing, so it denies nothing if it is invalid.
	Advisory bool
	Errors   []Problem
	Warnings []Problem
}

// Status reports whether an object is accepted and what it applies to.
type Status struct {
	Ref      Ref       `json:"ref"`
	Source   string    `json:"source,omitempty"`
	Accepted bool      `json:"accepted"`
	LastGood bool      `json:"lastGood,omitempty"` // not accepted, and its last valid version is in effect
	Ignored  bool      `json:"ignored,omitempty"`  // not accepted, and without effect; see Object.Advisory
	Attached int       `json:"attached"`           // workloads
	Examples []string  `json:"examples,omitempty"` // at most 5 of them, as NAMESPACE/NAME
	Errors   []Problem `json:"errors,omitempty"`
	Warnings []Problem `json:"warnings,omitempty"`
	// Unresolved are references to objects that are missing or invalid.
	Unresolved []Problem `json:"unresolved,omitempty"`
}
