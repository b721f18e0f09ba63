package policy

import "time"

// Ref names the object that something comes from.
type Ref struct {
	Kind      string `json:"kind"` // such as AuthorizationPolicy
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
}

// String returns KIND NAMESPACE/NAME.
func (r Ref) String() string { return r.Kind + " " + r.Namespace + "/" + r.Name }

// Target says which workloads an object is for.
type Target struct {
	// Namespace is the only one whose workloads are meant; empty: every namespace (an object of the root namespace).
	Namespace string `json:"namespace,omitempty"`
	// Labels must all be on the workload. None: each workload of the namespace.
	Labels map[string]string `json:"labels,omitempty"`
	// Refs, if there are any, say that the object is for gateways and waypoints alone that stand for one of these.
	Refs []TargetRef `json:"refs,omitempty"`
}

// Selects reports whether a workload's labels are those that the target asks for. One with Refs asks for none; Namespace is not looked at.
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

// Actions, in the order in which they are asked: CUSTOM, then AUDIT, DENY, ALLOW.
const (
	Allow  Action = "ALLOW"
	Deny   Action = "DENY"
	Audit  Action = "AUDIT"
	Custom Action = "CUSTOM"
)

// Authorization is one policy that allows, denies, audits, or asks somebody else.
type Authorization struct {
	Ref      Ref       `json:"ref"`
	Created  time.Time `json:"created,omitzero"`
	Target   Target    `json:"target"`
	Action   Action    `json:"action"`
	Provider string    `json:"provider,omitempty"` // of Custom
	// DryRun: what it would do is told, not done.
	DryRun bool `json:"dryRun,omitempty"`
	// Rules: one that matches is enough. None: the policy never matches.
	Rules []Rule `json:"rules,omitempty"`
	// Broken says that the object is not valid and never was, and why: it stands for a Deny of everything on its target (decision D26).
	Broken string `json:"broken,omitempty"`
}

// Mode is how a port takes mTLS.
type Mode string

// Modes of mTLS. Unset takes what the wider scope says; the widest says Permissive.
const (
	Unset      Mode = ""
	Disable    Mode = "DISABLE"
	Permissive Mode = "PERMISSIVE"
	Strict     Mode = "STRICT"
)

// PeerAuthentication says how the workloads of its target take connections.
type PeerAuthentication struct {
	Ref     Ref             `json:"ref"`
	Created time.Time       `json:"created,omitzero"`
	Target  Target          `json:"target"`
	Mode    Mode            `json:"mode,omitempty"`
	Ports   map[uint16]Mode `json:"ports,omitempty"` // of the workload, not of a service
	Broken  string          `json:"broken,omitempty"`
}

// RequestAuthentication says which tokens the workloads of its target verify. A request without a token is taken; one with a bad token is not.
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
	// Where the token is. None of the three: the header Authorization with "Bearer ", and the parameter access_token.
	FromHeaders           []JWTHeader     `json:"fromHeaders,omitempty"`
	FromParams            []string        `json:"fromParams,omitempty"`
	FromCookies           []string        `json:"fromCookies,omitempty"`
	OutputPayloadToHeader string          `json:"outputPayloadToHeader,omitempty"`
	OutputClaimToHeaders  []ClaimToHeader `json:"outputClaimToHeaders,omitempty"`
	ForwardOriginalToken  bool            `json:"forwardOriginalToken,omitempty"`
	Timeout               time.Duration   `json:"timeout,omitempty"` // nanoseconds; of fetching keys
	SpaceDelimitedClaims  []string        `json:"spaceDelimitedClaims,omitempty"`
	At                    string          `json:"at,omitempty"`
}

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

// Mesh is what counts for all policies.
type Mesh struct {
	// RootNamespace is where objects are for all namespaces. Default istio-system.
	RootNamespace string `json:"rootNamespace"`
	// TrustDomain is the own one, TrustDomains all whose identities count as ours, the own one first; Foreign those that are federated.
	TrustDomains []string `json:"trustDomains"`
	Foreign      []string `json:"foreign,omitempty"`
	// Providers of CUSTOM, by name.
	Providers map[string]Provider `json:"providers,omitempty"`
	// SeveralProviders lets the CUSTOM policies of one workload name several providers. Else such a workload denies what they match.
	SeveralProviders bool              `json:"severalProviders,omitempty"`
	Paths            PathNormalization `json:"paths"`
	// Compat "istio" takes over what Istio does where it fails open (decision D27): ztunnel ignores a DENY rule of which it can see no field. Default: it
	// denies all.
	Compat string `json:"compat,omitempty"`
}

// Provider is an external authorizer.
type Provider struct {
	// Type is "grpc", "http", or "agent": the node's own, which answers by the other policies of the workload.
	Type string `json:"type"`
	// Service is [NAMESPACE/]HOST.
	Service       string        `json:"service,omitempty"`
	Port          uint16        `json:"port,omitempty"`
	Timeout       time.Duration `json:"timeout,omitempty"` // nanoseconds; 0: 600 s
	FailOpen      bool          `json:"failOpen,omitempty"`
	StatusOnError int           `json:"statusOnError,omitempty"` // an HTTP status; 0: 403
	// Body of the request that is sent along.
	MaxBodyBytes uint32 `json:"maxBodyBytes,omitempty"`
	PartialBody  bool   `json:"partialBody,omitempty"`
	PackAsBytes  bool   `json:"packAsBytes,omitempty"`
	// Of "http", as Istio's envoyExtAuthzHttp has them.
	PathPrefix                 string            `json:"pathPrefix,omitempty"`
	IncludeRequestHeaders      []string          `json:"includeRequestHeaders,omitempty"`
	IncludeAdditionalHeaders   map[string]string `json:"includeAdditionalHeaders,omitempty"`
	HeadersToUpstreamOnAllow   []string          `json:"headersToUpstreamOnAllow,omitempty"`
	HeadersToDownstreamOnAllow []string          `json:"headersToDownstreamOnAllow,omitempty"`
	HeadersToDownstreamOnDeny  []string          `json:"headersToDownstreamOnDeny,omitempty"`
	// Invalid says why it cannot be asked: what CUSTOM policies match that name it is denied.
	Invalid string `json:"invalid,omitempty"`
}

// Workload is whom policies are for.
type Workload struct {
	Namespace      string            `json:"namespace"`
	ServiceAccount string            `json:"serviceAccount,omitempty"`
	Name           string            `json:"name,omitempty"` // of the pod, for people
	Labels         map[string]string `json:"labels,omitempty"`
	// Gateway is the Gateway object that this proxy is of; nil for others. Only such a workload has policies by Target.Refs.
	Gateway *Gateway `json:"gateway,omitempty"`
}

// Gateway is a proxy of the Gateway API.
type Gateway struct {
	Name  string `json:"name"` // in the workload's namespace
	Class string `json:"class,omitempty"`
	// Waypoint: it takes policies by Target.Refs alone, never by Labels. Services are those that it stands for.
	Waypoint bool        `json:"waypoint,omitempty"`
	Services []TargetRef `json:"services,omitempty"`
}

// Set is all that counts for one workload: what an agent is told, and what is decided and compiled by. Its fields are not changed once it is there.
type Set struct {
	// Generation grows with each change of what follows, as seen from one source.
	Generation uint64   `json:"generation"`
	Workload   Workload `json:"workload"`
	Mesh       Mesh     `json:"mesh"`
	// Authorizations in the order of namespace, then name, trust domain aliases not yet expanded.
	Authorizations []*Authorization `json:"authorizations,omitempty"`
	// Requests in the order of namespace, then name.
	Requests []*RequestAuthentication `json:"requests,omitempty"`
	// Peer is how connections are taken, with all scopes joined.
	Peer PeerModes `json:"peer"`
}

// PeerModes is how a workload takes connections.
type PeerModes struct {
	Mode  Mode            `json:"mode"` // never Unset
	From  *Ref            `json:"from,omitempty"`
	Ports map[uint16]Mode `json:"ports,omitempty"` // never Unset
	// PortsFrom is the object that Ports are of.
	PortsFrom *Ref `json:"portsFrom,omitempty"`
}

// Problem is what is wrong with an object, or what to know of it.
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

// Object is one that was read: just one of the three is set, unless Errors say why none is.
type Object struct {
	Ref      Ref
	Source   string // file:line, or the cluster
	Resource string // resourceVersion; empty from files
	// Target where it could be read, also of an object that has errors.
	Target        Target
	Authorization *Authorization
	Peer          *PeerAuthentication
	Request       *RequestAuthentication
	Errors        []Problem
	Warnings      []Problem
}

// Status is what became of an object.
type Status struct {
	Ref      Ref       `json:"ref"`
	Source   string    `json:"source,omitempty"`
	Accepted bool      `json:"accepted"`
	LastGood bool      `json:"lastGood,omitempty"` // not accepted, and an earlier state of it counts
	Attached int       `json:"attached"`           // workloads
	Examples []string  `json:"examples,omitempty"` // of those, at most 5, NAMESPACE/NAME
	Errors   []Problem `json:"errors,omitempty"`
	Warnings []Problem `json:"warnings,omitempty"`
}
