package server

import (
	"slices"

	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/retention"
	"github.com/chancery-project/chancery/ca/store/backends"
	"github.com/chancery-project/chancery/csr/certmanager"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/rotate/restarts"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/server/sources"
)

// Config is the file read by `chancery server -c FILE`. The comments on its fields, and on those of its groups, are the
// source of docs/reference/config.md.
type Config struct {
	// TrustDomain is the trust domain of issued identities, such as cluster.local. Required. After a migration, former
	// names still work.
	TrustDomain string `json:"trustDomain"`
	// TrustDomainAliases are other trust domains whose identities count as local in requests, naming rules and
	// policies. They are never issued, have no roots and cannot be federated. At most 32.
	TrustDomainAliases []string `json:"trustDomainAliases,omitempty"`
	// Listen is the gRPC address. Port 0 picks a free port. Default 127.0.0.1:8443.
	Listen string `json:"listen,omitempty"`
	// ServerNames are the DNS names and IPs in the server's certificate, for clients that check host names, such as
	// Istio's agents. Default: localhost and the host of `listen`.
	ServerNames []string `json:"serverNames,omitempty"`
	// MinTLSVersion is the lowest TLS version on `listen`: 1.3 (default), or 1.2 for Istio's FIPS builds.
	MinTLSVersion TLSVersion `json:"minTLSVersion,omitempty"`
	// Metrics is the unauthenticated HTTP address of /metrics, /healthz and /readyz. On loopback, /readyz also gives
	// the reason and /debug/pprof/ is served. Default 127.0.0.1:9443.
	Metrics string `json:"metrics,omitempty"`
	// Admins lists the SPIFFE IDs that may run every command over mutual TLS (docs/operate/admin.md), such as
	// spiffe://cluster.local/admin/alice. They may be in a federated trust domain; local ones follow a migration.
	// Anyone who can obtain one of these identities controls the CA.
	Admins []string `json:"admins,omitempty"`
	// Viewers lists the SPIFFE IDs that may run the commands that change nothing and read no secret.
	Viewers []string `json:"viewers,omitempty"`
	// Scopes lets teams manage the registrations, join tokens, machines and revocations within their own names
	// (docs/operate/admin.md#administration-by-teams). Scopes may not overlap.
	Scopes []scope.Config `json:"scopes,omitempty"`
	// Brokers lists the SPIFFE IDs in the agents' `broker.ids`, so that `chancery svid mint` refuses them.
	Brokers []string `json:"brokers,omitempty"`
	// KubernetesAdmins admits the users of a cluster, with roles from its RBAC (docs/operate/admin.md); `{}` uses the
	// default.
	// Anyone who can create ClusterRoleBindings there, or impersonate an admin, controls the CA.
	KubernetesAdmins *KubernetesAdminsConfig `json:"kubernetesAdmins,omitempty"`
	// AdminListen is the address of the admin API over mutual TLS. Default: port 8445 on the host of `listen` if
	// `admins`, `viewers`, `scopes[].admins` or `kubernetesAdmins` is set, and otherwise none.
	AdminListen string `json:"adminListen,omitempty"`
	// AddrFile is a file written once the server listens, with a line NAME=HOST:PORT for listen, metrics and, if
	// configured, admin, bundleEndpoint, policyWebhook, injectionWebhook, jwtDiscovery and linkerd.
	AddrFile string `json:"addrFile,omitempty"`
	// State is the store of the authority document (docs/install/state.md). Set exactly one of `sqlite`,
	// `postgres` and `kubernetes`; several servers can share the last two. Write access to the store allows rolling the
	// state back or deleting it, but not forging it.
	State backends.Config `json:"state"`
	// AuditLog is the audit log file (JSON lines). Required. Nothing is signed while it is unwritable. SIGHUP reopens
	// it. Write access allows hiding issuance.
	AuditLog string `json:"auditLog"`
	// AuditStdout also writes each audit record to standard output, for a log collector (docs/operate/log.md). A slow
	// reader misses records, and delays nothing.
	AuditStdout bool `json:"auditStdout,omitempty"`
	// IssuanceLog is the directory of the issuance log (docs/operate/log.md), which `chancery authority init` creates.
	// From then on the server does not start without it, and signs nothing while it is unwritable. Write access allows
	// hiding issuance from anyone without a checkpoint. Default: `issuance-log` in `state.dir` for a new CA, and none
	// for a CA that was created without a log. `""` creates a CA without one, which revokes only by serial in its CRLs.
	IssuanceLog string `json:"issuanceLog,omitempty"`
	// Logs sets the rotation and retention of both logs (docs/operate/log.md). New servers apply the defaults; a
	// server installed without retention deletes nothing until this group is set.
	Logs *retention.Config `json:"logs,omitempty"`
	// Issuer plugs in an existing issuer from files (docs/move-in/existing-ca.md). Set exactly one key. Write
	// access to the directory gives control of the CA. Changed files are reloaded; invalid ones are ignored. A new
	// issuer under the same root is used once every server has it and every agent has its CRL. Files with a new root
	// start a rotation (docs/move-in/existing-ca.md#change-the-files). Under the root of the files, they take
	// precedence over `parent`.
	Issuer *IssuerConfig `json:"issuer,omitempty"`
	// Parent is an external CA that signs and renews this server's issuer
	// (docs/move-in/existing-ca.md#use-a-parent-ca). Set exactly one kind. Each issuer is verified against the roots
	// given to `authority init --root` or to a rotation, and a failing parent never affects the issuer in use. Credential
	// and root files are reread for each request.
	Parent *sources.ParentConfig `json:"parent,omitempty"`
	// Previous keeps the former `parent` or `keys` available until a rotation has replaced what depends on it
	// (docs/operate/rotation.md#change-the-source).
	Previous PreviousConfig `json:"previous,omitzero"`
	// Issuers lists the downstream servers that may obtain an issuer from this server. It signs with the root's key, or
	// with an intermediate (docs/clusters/downstream.md#use-the-companys-root). Each can then issue any identity of the
	// trust domain. They authenticate with a token from one of `clusters`, not with a certificate.
	Issuers []DownstreamConfig `json:"issuers,omitempty"`
	// Siblings lists the other CAs under the same roots, whose CRLs proxies also need (docs/operate/revocation.md).
	// Each sets exactly one of `server`, `files` and `noCRL`. An empty list says that there are none, and needs only a
	// reload. Under an external root, proxies get no CRLs until this key is set.
	Siblings []siblings.Config `json:"siblings,omitempty"`
	// Keys selects where new root and issuer keys are created (docs/security/keys.md). Set at most one of `dir`,
	// `secrets`, `pkcs11` and `kms`. By default keys are sealed in the state. To leave another store, move it to
	// `previous.keys`.
	Keys sources.KeysConfig `json:"keys,omitzero"`
	// Lifetimes sets the lifetimes of the root and issuers that the server creates.
	Lifetimes LifetimesConfig `json:"lifetimes,omitzero"`
	// Rotation tunes root and issuer rotation (docs/operate/rotation.md).
	Rotation adminapi.RotationConfig `json:"rotation,omitzero"`
	// Naming enables secure naming: which identities may serve a service (docs/traffic/naming.md). Set at least one
	// of `clusters` and `rules`.
	Naming *namingserver.Config `json:"naming,omitempty"`
	// Extensions has the keys of the server's extensions, which stand at the top level of the file; see NewConfig.
	Extensions []ExtensionConfig `json:"-" config:"parts"`
	// JWT enables JWT-SVIDs (docs/identities/jwt.md); `jwt: {}` uses the defaults.
	JWT *jwtkeys.Config `json:"jwt,omitempty"`
	// Profile sets the lifetimes and key types of workload certificates.
	Profile ca.ProfileConfig `json:"profile,omitzero"`
	// DNSNames bounds the DNS names and common names of workloads, and lets pods opt in to them
	// (docs/traffic/naming.md#dns-names-for-pods).
	DNSNames *dnsnames.Config `json:"dnsNames,omitempty"`
	// DefaultCommonName is the common name of an SVID without a chosen one: `derived` for a name that is derived from
	// its ID, or `dns` for its first DNS name, if any (docs/traffic/naming.md#dns-names-for-pods). Default: `derived`
	// in a new installation; an upgraded one may keep `dns` (docs/install/upgrades.md).
	DefaultCommonName string `json:"defaultCommonName,omitempty"`
	// Machines configures the enrollment of machines outside Kubernetes (docs/identities/machines.md). Join tokens need
	// none.
	Machines *machine.Config `json:"machines,omitempty"`
	// Clusters lists the Kubernetes clusters whose tokens are accepted, if any. Each needs one of `jwksFile`,
	// `discovery`, `kubeconfig` and `inCluster`. Only the last two watch pods; otherwise a token is accepted until it
	// expires. A starting server waits 10 s for all clusters, and then needs only one. An outage fails only that
	// cluster's requests (docs/clusters/one-ca.md).
	Clusters []clusters.Config `json:"clusters,omitempty"`
	// Signing makes the leader sign Kubernetes certificate requests (docs/integrations/kubernetes.md).
	Signing *signer.Config `json:"signing,omitempty"`
	// CertManager makes the leader an issuer for cert-manager's Certificates (docs/identities/secrets.md).
	CertManager *certmanager.Config `json:"certManager,omitempty"`
	// Restarts lets the leader evict the pods that ask for restarts (docs/operate/rotation.md#restarts). `{}` turns it
	// on. It needs state format 15.
	Restarts *restarts.Config `json:"restarts,omitempty"`
	// Publishing makes the leader publish the local roots to Kubernetes (docs/integrations/kubernetes.md). After
	// publishing a new root, a rotation waits for twice `kubeletSync` plus `reread`, or for `rotation.readers` if that
	// is longer.
	Publishing *publish.Config `json:"publishing,omitempty"`
	// Admission limits load. Waiting requests are queued fairly by node, then by identity, earliest SVID expiry first;
	// a caller without a valid SVID counts as having 15s left. Rejected requests get ResourceExhausted with a
	// randomized retry delay.
	Admission AdmissionConfig `json:"admission,omitzero"`
	// Connections controls when client connections close.
	Connections ConnectionsConfig `json:"connections,omitzero"`
	// Federation lists up to 100 federated trust domains (docs/clusters/federation.md). None may be the local trust
	// domain, a former one or an alias. Write access to `roots` or `bootstrap` allows impersonating that trust domain.
	Federation []federation.RelationshipConfig `json:"federation,omitempty"`
	// BundleEndpoint serves this trust domain's roots to federated peers, without authentication.
	BundleEndpoint *federation.EndpointConfig `json:"bundleEndpoint,omitempty"`
}

// NewConfig returns an empty config that also has the keys of the extensions.
func NewConfig(extensions []Extension) *Config {
	return &Config{Extensions: collect.Map(extensions, Extension.NewConfig)}
}

// setDefaults fills in what the file leaves out and makes paths absolute.
func (c *Config) setDefaults(file string) error {
	config.SetDefault(&c.Listen, "127.0.0.1:8443")
	config.SetDefault(&c.Metrics, "127.0.0.1:9443")
	paths := append([]*string{&c.AddrFile, &c.AuditLog, &c.IssuanceLog}, c.State.Paths()...)
	paths = append(paths, c.Keys.Paths()...)
	for _, i := range []*IssuerConfig{c.Issuer, c.Previous.Issuer} {
		if i != nil {
			paths = append(paths, &i.CACerts, &i.TLS)
		}
	}
	paths = slices.Concat(paths, c.parentPaths(), c.Previous.Keys.Paths())
	if c.Rotation.Replace != nil {
		paths = append(paths, c.Rotation.Replace.Paths()...)
	}
	for i := range c.Clusters {
		paths = append(paths, c.Clusters[i].Paths()...)
	}
	for i := range c.Siblings {
		paths = append(paths, c.Siblings[i].Paths()...)
	}
	for i := range c.Federation {
		paths = append(paths, c.Federation[i].Paths()...)
	}
	if c.BundleEndpoint != nil {
		paths = append(paths, c.BundleEndpoint.Paths()...)
	}
	if c.Machines != nil {
		paths = append(paths, c.Machines.Paths()...)
	}
	for _, x := range c.Extensions {
		paths = append(paths, x.Paths()...)
	}
	if err := config.Absolute(file, paths...); err != nil {
		return err
	}
	return c.State.SetDefaults(c.AuditLog)
}

// parentPaths returns the fields of `parent` and `previous.parent` that name files.
func (c *Config) parentPaths() (paths []*string) {
	for _, p := range []*sources.ParentConfig{c.Parent, c.Previous.Parent} {
		if p != nil {
			paths = append(paths, p.Paths()...)
		}
	}
	return paths
}

// nameAtParent returns this CA's name in its fleet, or "" unless it follows a parent.
func (c *Config) nameAtParent() string {
	if p := c.Parent; p != nil && p.Chancery != nil && p.Chancery.BundleKey != "" {
		return p.Chancery.Cluster
	}
	return ""
}
