package agent

import "github.com/chancery-project/chancery/internal/collect"

// DefaultSocket is the default path of the agent's socket.
const DefaultSocket = "/run/chancery/agent.sock"

const maxServers = 16 // entries in servers

// Suffixes of the files stored next to the bundle file.
const (
	suffixFederation = ".federation"
	suffixJWT        = ".jwt"
	suffixNaming     = ".naming"
	suffixUpdate     = ".update"
)

// Config is the file read by `chancery agent -c FILE`. Relative paths are resolved against the file's directory.
type Config struct {
	// Server is the server's gRPC address, as host:port. If the name resolves to several addresses, each is used as a
	// server. Required, unless Servers is set. With Machine it overrides the addresses of the enrollment.
	Server string `json:"server,omitempty"`
	// Servers lists the gRPC addresses (host:port, at most 16) of replicas that share one state, instead of Server.
	// Each call and each stream goes to a random one, and to the next if that fails. Default: none.
	Servers []string `json:"servers,omitempty"`
	// ServerRoots is a PEM file with the roots that verify the server, such as the roots.pem written by `chancery
	// authority init`. A file of the same name with .pin appended, if there is one, holds the CA pin, which rules out
	// other CAs under these roots. Both are reread for each connection. Anyone who can write them can impersonate the
	// server. Required, unless Machine is set.
	ServerRoots string `json:"serverRoots"`
	// TrustDomain is the trust domain of the server and the identity. After a migration it may be any trust domain that
	// the CA has had, once the agent has pinned the bundle key. Required with Node. Default: the trust domain of
	// Identity, which it must match.
	TrustDomain string `json:"trustDomain,omitempty"`
	// Cluster is the cluster name, sent to the server as clusterid. Default: not sent, in which case the server must
	// know exactly one cluster.
	Cluster string `json:"cluster,omitempty"`
	// TokenFile is the file with the service-account token. It is reread for each request. Anyone who can read it can
	// impersonate this workload. Required, unless Machine is set.
	TokenFile string `json:"tokenFile"`
	// Socket is the path, at most 107 bytes long, of the Unix socket that serves SDS, the SPIFFE Workload API and
	// policies. Its directory should belong to the agent's user, because anyone who can write there can impersonate the
	// agent. Default: /run/chancery/agent.sock.
	Socket string `json:"socket,omitempty"`
	// SocketAliases lists more file names for the socket. The agent creates each as a symbolic link in the socket's
	// directory.
	SocketAliases []string `json:"socketAliases,omitempty"`
	// Consumers is the file (mode 0600, with a lock file next to it) that records which processes received SVIDs. Root
	// and issuer rotations rely on it. Put it on persistent storage if the agent should be recognized after a reboot.
	// Losing it only costs time: rotations wait until the SVIDs already served expire. Anyone who can write it can make
	// a rotation proceed before this node's proxies are ready. Default: Socket with .consumers appended, or
	// agent.consumers in node.stateDir or machine.stateDir.
	Consumers string `json:"consumers,omitempty"`
	// Bundle is the file (mode 0600) with the latest trust bundle and the pinned bundle key. It lets an agent recover
	// by itself if all roots were replaced while it was down. Files with the same name and the suffixes .federation,
	// .jwt, .naming and .policies hold the bundles of federated trust domains, the JWT keys, the identities allowed to
	// serve the requested services, and the workload's latest policies with their observed resource versions. Without
	// a cache, .update holds the CRLs. Anyone who can write these files can make the agent trust other roots and peers
	// and allow other callers. Default: Socket with .bundle appended, or agent.bundle in node.stateDir.
	Bundle string `json:"bundle,omitempty"`
	// Identity is the SPIFFE ID to fetch and serve, such as spiffe://cluster.local/ns/foo/sa/web. Required, unless Node
	// or Machine is set.
	Identity string `json:"identity"`
	// Node makes the agent serve every pod of its node instead of one identity. It requires TrustDomain, and cannot be
	// combined with Identity, AllowUIDs, Labels, LabelsFile or Gateway. Default: none.
	Node *NodeConfig `json:"node,omitempty"`
	// Machine makes the agent serve the registrations of an enrolled machine; `{}` turns it on. The enrollment takes
	// the place of ServerRoots, TrustDomain, Cluster, TokenFile and Bundle. Default: none.
	Machine *MachineConfig `json:"machine,omitempty"`
	// Broker serves the SPIFFE Broker API, with which listed proxies get the SVIDs of other workloads of this node or
	// machine. It requires Node or Machine. Default: off.
	Broker *BrokerConfig `json:"broker,omitempty"`
	// Cache keeps SVIDs and their keys across restarts, encrypted. `{}` turns it on. Default: on in node mode
	// and machine mode, otherwise off.
	Cache *CacheConfig `json:"cache,omitempty"`
	// AllowUIDs lists the Unix user IDs that are served in addition to root and the agent's own user. Default: none.
	AllowUIDs []uint32 `json:"allowUIDs,omitempty"`
	// SVIDTTL is the SVID lifetime to request, as a duration. The server clamps it to between 5s and its maxTTL.
	// Default: the server's default lifetime.
	SVIDTTL string `json:"svidTTL,omitempty"`
	// Files lists directories whose PEM files are served to every allowed user as the SDS resources `file-cert:` and
	// `file-root:`. In node mode a pod can read only their subdirectory NAMESPACE/SERVICEACCOUNT. Default: none.
	Files []string `json:"files,omitempty"`
	// FederateROOTCA answers the SDS name `ROOTCA` like `ALL`, for proxies that ask for no other, such as Istio's. They
	// then accept federated peers, and check no CRLs. The proxies that the agent configures are not affected. Default:
	// false.
	FederateROOTCA bool `json:"federateROOTCA,omitempty"`
	// Naming lists the identities that may serve a service, for the SDS resource `service:NS/NAME`. An entry overrides
	// the server's data for that service. Default: none; the identities come from the server.
	Naming []NamingConfig `json:"naming,omitempty"`
	// Extensions holds the keys of each extension. They count as keys of this struct.
	Extensions []ExtensionConfig `json:"-" config:"parts"`
	// Metrics is the HTTP address (host:port) of /metrics, /healthz and /readyz. It is not authenticated. On a loopback
	// address, /readyz also reports why the agent is not ready, and Go profiles are served under /debug/pprof/.
	// Default: 127.0.0.1:9444.
	Metrics string `json:"metrics,omitempty"`
	// AddrFile is a file to which the agent writes the line metrics=HOST:PORT once it is listening. Default: none.
	AddrFile string `json:"addrFile,omitempty"`
}

// NewConfig returns an empty config that accepts the keys of these extensions.
func NewConfig(extensions []Extension) *Config {
	return &Config{Extensions: collect.Map(extensions, func(x Extension) ExtensionConfig { return x() })}
}

// CacheConfig configures the encrypted SVID cache.
type CacheConfig struct {
	// File holds the encrypted SVIDs, keys, roots and CRLs. Default: the bundle file's name with .cache appended, or
	// agent.cache in machine.stateDir.
	File string `json:"file,omitempty"`
	// KeyFile holds the cache's key and is created if it is missing. Keep it on a tmpfs, so that a copy of the disk
	// reveals no private key. Default: /run/chancery-agent/cache.key, or cache.key in machine.stateDir, beside the
	// machine's own key.
	KeyFile string `json:"keyFile,omitempty"`
}

// NamingConfig is one secure naming rule.
type NamingConfig struct {
	// Service is the service, as NAMESPACE/NAME. It may occur only once in the list. Required.
	Service string `json:"service"`
	// Identities lists the SPIFFE IDs that may serve the service. It needs at least one: an empty list does not mean
	// any identity. Required.
	Identities []string `json:"identities"`
}

// Addresses returns the host:port of each server.
func (c *Config) Addresses() []string {
	if c.Server != "" {
		return []string{c.Server}
	}
	return c.Servers
}
