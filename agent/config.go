package agent

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// DefaultSocket is the default path of the agent's socket.
const DefaultSocket = "/run/chancery/agent.sock"

const maxServers = 16 // entries in servers

// Suffixes of the files stored next to the bundle file.
const (
	suffixFederation = ".federation"
	suffixJWT        = ".jwt"
	suffixNaming     = ".naming"
	suffixPolicies   = ".policies"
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
	// Labels holds the workload's labels, which policies select on; use `{}` if it has none. It cannot be combined with
	// LabelsFile. Default: none; without Labels or LabelsFile, no policies are served.
	Labels map[string]string `json:"labels,omitempty"`
	// LabelsFile is a file with the workload's labels, in the format in which the downward API writes metadata.labels:
	// one KEY="VALUE" per line. It is read every 2s, and a change applies once it has been read twice. Anyone who can
	// write it can change which policies apply. Default: none.
	LabelsFile string `json:"labelsFile,omitempty"`
	// Gateway names the Gateway whose proxy this workload is, for policies with targetRefs. It requires Labels or
	// LabelsFile. Default: the Gateway that the labels name, if any.
	Gateway *GatewayConfig `json:"gateway,omitempty"`
	// DenialsNamePolicies makes ext_authz responses reveal to a denied client which policy denied it. Default: false.
	DenialsNamePolicies bool `json:"denialsNamePolicies,omitempty"`
	// Metrics is the HTTP address (host:port) of /metrics, /healthz and /readyz. It is not authenticated. On a loopback
	// address, /readyz also reports why the agent is not ready, and Go profiles are served under /debug/pprof/.
	// Default: 127.0.0.1:9444.
	Metrics string `json:"metrics,omitempty"`
	// AddrFile is a file to which the agent writes the line metrics=HOST:PORT once it is listening. Default: none.
	AddrFile string `json:"addrFile,omitempty"`
}

// NamingConfig is one secure naming rule.
type NamingConfig struct {
	// Service is the service, as NAMESPACE/NAME. It may occur only once in the list. Required.
	Service string `json:"service"`
	// Identities lists the SPIFFE IDs that may serve the service. It needs at least one: an empty list does not mean
	// any identity. Required.
	Identities []string `json:"identities"`
}

// GatewayConfig identifies the gateway or waypoint that a workload implements.
type GatewayConfig struct {
	// Name is the name of the Gateway object, in the workload's namespace. Required.
	Name string `json:"name"`
	// Class is the name of its GatewayClass, for policies in the root namespace that target a class. Default: none;
	// such policies do not apply.
	Class string `json:"class,omitempty"`
	// Waypoint marks the gateway as a waypoint. Policies then apply if they target it, its class or one of its
	// services, and never by its labels. Default: false.
	Waypoint bool `json:"waypoint,omitempty"`
	// Services lists the services that a waypoint serves. Default: any in its own namespace if it has a waypoint's
	// labels, otherwise none.
	Services []GatewayServiceConfig `json:"services,omitempty"`
}

// GatewayServiceConfig is a service that a waypoint serves.
type GatewayServiceConfig struct {
	// Group is the object's API group, such as networking.istio.io. Default: empty, the group of Service.
	Group string `json:"group,omitempty"`
	// Kind is the object's kind, such as Service or ServiceEntry. Required.
	Kind string `json:"kind"`
	// Namespace is the object's namespace. Default: the workload's namespace.
	Namespace string `json:"namespace,omitempty"`
	// Name is the object's name. Required.
	Name string `json:"name"`
}

// Settings is a validated Config, with defaults set, paths made absolute and values parsed.
type Settings struct {
	Config
	file   string
	id     trust.ID // zero outside sidecar mode
	domain trust.Domain
	podUID func(socket.Peer) (string, error) // [Attestor.PodUID], unless a test replaces it; for node mode
	ttl    time.Duration                     // 0 = the server's default
	naming map[string][]trust.ID             // by NAMESPACE/NAME
	rules  *policy.Workload                  // the workload whose policies are served; nil if none are

	brokers  []trust.ID    // broker.ids
	enrolled *join.Machine // set by LoadEnrollment
	doctor   Doctor        // nil unless SetDoctor was called
}

// Load reads a config file.
func Load(file string) (*Settings, error) {
	data, err := config.Read(file)
	if err != nil {
		return nil, err
	}
	return parseConfig(data, file)
}

func parseConfig(data []byte, file string) (*Settings, error) {
	s := &Settings{file: file}
	if err := config.Decode(data, &s.Config); err != nil {
		return nil, s.configError(err)
	}
	return s.complete()
}

// complete sets the defaults and validates the result.
func (s *Settings) complete() (*Settings, error) {
	if err := s.checkMachine(); err != nil {
		return nil, s.configError(err)
	}
	config.SetDefault(&s.Socket, DefaultSocket)
	config.SetDefault(&s.Metrics, "127.0.0.1:9444")
	paths := []*string{&s.ServerRoots, &s.TokenFile, &s.Socket, &s.Consumers, &s.Bundle, &s.AddrFile, &s.LabelsFile}
	paths = append(paths, s.setStateDefaults()...)
	if s.Broker != nil {
		config.SetDefault(&s.Broker.Socket, defaultBrokerSocket)
		paths = append(paths, &s.Broker.Socket)
	}
	for i := range s.Files {
		paths = append(paths, &s.Files[i])
	}
	if err := config.Absolute(s.file, paths...); err != nil {
		return nil, err
	}
	checks := []func() error{
		s.checkPresent, s.parse, s.parseIdentity, s.parseNode, s.parseNaming, s.parseWorkload, s.parseBroker,
		s.parseAliases,
	}
	for _, check := range checks {
		if err := check(); err != nil {
			return nil, s.configError(err)
		}
	}
	if s.Machine != nil {
		sys.KeepOwner(s.Machine.StateDir, s.Cache.File, s.Cache.KeyFile, s.Consumers)
	}
	return s, nil
}

// Domain returns the configured trust domain.
func (s *Settings) Domain() trust.Domain { return s.domain }

// Addresses returns the host:port of each server.
func (s *Settings) Addresses() []string {
	if s.Server != "" {
		return []string{s.Server}
	}
	return s.Servers
}

// configError prefixes an error with the name of the config file, if there is one.
func (s *Settings) configError(err error) error {
	if s.file == "" {
		return err
	}
	return fmt.Errorf("config %s: %w", s.file, err)
}

// checkPresent checks that the keys that the mode requires are set, and that no two files have the same path.
func (s *Settings) checkPresent() error {
	if s.Server != "" && len(s.Servers) > 0 {
		return errors.New("server and servers are both set; list all addresses in servers")
	}
	if n := len(s.Servers); n > maxServers {
		return fmt.Errorf("servers has %d entries; list at most %d, or use one DNS name with many addresses",
			n, maxServers)
	}
	for _, f := range []struct{ name, value, like string }{
		{"server", strings.Join(s.Addresses(), ""), "set it to the server's host:port"},
		{"serverRoots", s.ServerRoots, "set it to the roots.pem that `chancery authority init` wrote"},
		{"tokenFile", s.TokenFile, "set it to the service-account token file"},
		{"identity", s.Identity, "set it to a SPIFFE ID such as spiffe://cluster.local/ns/NS/sa/SA"},
	} {
		// A machine needs none of these keys, because it has its enrollment. A node agent needs all but identity.
		if f.value == "" && s.Machine == nil && (f.name != "identity" || s.Node == nil) {
			return fmt.Errorf("%s is missing; %s", f.name, f.like)
		}
	}
	cache := cmp.Or(s.Cache, &CacheConfig{})
	if err := config.CheckDistinct([]config.File{
		{Field: "cache.file", Path: cache.File}, {Field: "cache.keyFile", Path: cache.KeyFile},
		{Field: "socket", Path: s.Socket}, {Field: "consumers", Path: s.Consumers}, {Field: "bundle", Path: s.Bundle},
		{Field: "bundle with " + suffixFederation, Path: s.Bundle + suffixFederation},
		{Field: "bundle with " + suffixJWT, Path: s.Bundle + suffixJWT},
		{Field: "bundle with " + suffixNaming, Path: s.Bundle + suffixNaming},
		{Field: "bundle with " + suffixPolicies, Path: s.Bundle + suffixPolicies},
		{Field: "bundle with " + suffixUpdate, Path: s.Bundle + suffixUpdate},
		{Field: "addrFile", Path: s.AddrFile}},
		[]config.File{{Field: "serverRoots", Path: s.ServerRoots}, {Field: "tokenFile", Path: s.TokenFile},
			{Field: "labelsFile", Path: s.LabelsFile}}); err != nil {
		return err
	}
	if i := slices.Index(s.Files, ""); i >= 0 {
		return fmt.Errorf("files[%d] is empty; set it to a directory such as /etc/certs", i)
	}
	return nil
}

// parse validates the addresses, and parses svidTTL.
func (s *Settings) parse() (err error) {
	if s.Server != "" {
		if err := config.CheckAddress("server", s.Server); err != nil {
			return err
		}
	}
	for i, addr := range s.Servers {
		if err := config.CheckAddress(fmt.Sprintf("servers[%d]", i), addr); err != nil {
			return err
		}
		if slices.Contains(s.Servers[:i], addr) {
			return fmt.Errorf("servers[%d]: %s occurs twice; list each server once", i, addr)
		}
	}
	if err := config.CheckAddress("metrics", s.Metrics); err != nil {
		return err
	}
	s.ttl, err = config.Duration("svidTTL", s.SVIDTTL)
	return err
}

// parseIdentity sets the SPIFFE ID and the trust domain of an agent in sidecar mode.
func (s *Settings) parseIdentity() (err error) {
	if s.Node != nil || s.Machine != nil {
		return nil
	}
	s.id, err = trust.ParseID(s.Identity)
	if err != nil {
		return fmt.Errorf("identity: %w", err)
	}
	if s.id.Reserved() {
		return fmt.Errorf("identity: %s is reserved for Chancery; use an ID such as %s/ns/NS/sa/SA",
			s.id, s.id.Domain().URI())
	}
	if s.TrustDomain != "" {
		domain, err := trust.ParseDomain(s.TrustDomain)
		if err != nil {
			return fmt.Errorf("trustDomain: %w", err)
		}
		if domain != s.id.Domain() {
			return fmt.Errorf("trustDomain is %s, but identity %s is in trust domain %s; they must match",
				domain, s.id, s.id.Domain())
		}
	}
	s.domain = s.id.Domain()
	return nil
}

// parseNaming parses the secure naming rules.
func (s *Settings) parseNaming() error {
	s.naming = map[string][]trust.ID{}
	for i, n := range s.Naming {
		ns, name, ok := strings.Cut(n.Service, "/")
		if !ok || ns == "" || name == "" || strings.Contains(name, "/") {
			return fmt.Errorf("naming[%d].service: %q should be NAMESPACE/NAME", i, n.Service)
		}
		if _, twice := s.naming[n.Service]; twice {
			return fmt.Errorf("naming[%d].service: %q occurs twice; put all its identities into one list", i, n.Service)
		}
		if len(n.Identities) == 0 {
			return fmt.Errorf(
				"naming[%d].identities is empty, which does not mean any identity; list the SPIFFE IDs that may serve "+
					"%s", i, n.Service)
		}
		for j, text := range n.Identities {
			id, err := trust.ParseID(text)
			if err != nil {
				return fmt.Errorf("naming[%d].identities[%d]: %w", i, j, err)
			}
			s.naming[n.Service] = append(s.naming[n.Service], id)
		}
	}
	return nil
}

// allowed reports whether a Unix user is served.
func (s *Settings) allowed(uid uint32) bool {
	return uid == 0 || int(uid) == os.Getuid() || slices.Contains(s.AllowUIDs, uid)
}
