package server

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/ca/store/backends"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/remote"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
)

// Settings is a validated config file, with defaults set, paths absolute and values parsed.
type Settings struct {
	blanks []string // describe the keys without a value
	source []byte   // the contents of the file, if it can be read again

	Config
	meshSettings
	file      string
	domain    trust.Domain   // the lineage's name once known; see InLine
	aliases   []trust.Domain // trustDomainAliases
	profile   *ca.Profile
	keys      *sources.KeySettings
	lifetimes *Lifetimes
	rotation  adminapi.RotationTimes
	parent    *sources.ParentSettings // nil without one
	// previousKeys and previousParent are nil without one.
	previousKeys   *sources.KeySettings
	previousParent *sources.ParentSettings
	replacement    *controller.Replacement          // nil without one
	grants         map[trust.ID]csr.DownstreamGrant // the parsed key issuers, by the downstream server's identity
	admission      admission.Config
	connections    ConnectionTimes
	minTLS         uint16
	dns            []string // with ips, the names in the server's certificate
	ips            []netip.Addr
	dnsNames       dnsnames.Settings // of workloads
	clusters       *clusters.Clusters
	naming         *namingserver.Settings // nil if not configured
	stateStore     *backends.Settings     // where the state is stored
	federation     *federation.Settings
	jwt            *jwtkeys.Settings // nil if not configured
	signing        *signer.Settings
	publishing     *publish.Settings
	doctor         Doctor // nil unless SetDoctor was called
	remote         *remote.Settings
	scopes         *scope.Set
	defaultLog     string // the directory of a new issuance log, if the config has no key issuanceLog
}

// Load reads a config file. If this process is root, the state that it creates from then on belongs to the owner of the
// state directory.
func Load(file string) (*Settings, error) {
	data, err := config.Read(file)
	if err != nil {
		return nil, err
	}
	s, err := parseConfig(data, file)
	if err != nil {
		return nil, err
	}
	if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() {
		s.source = data
	}
	sys.KeepOwner(s.State.Dir, s.State.SQLite, s.State.SealingKey, s.AuditLog, s.IssuanceLog, s.Keys.Dir, s.AddrFile,
		s.Previous.Keys.Dir)
	return s, nil
}

// parseConfig parses data as the contents of file. It applies the edits before it validates anything.
func parseConfig(data []byte, file string, edits ...func(*Config)) (*Settings, error) {
	s := &Settings{file: file}
	if err := config.Decode(data, &s.Config); err != nil {
		return nil, s.configError(err)
	}
	for _, edit := range edits {
		edit(&s.Config)
	}
	if err := s.setDefaults(file); err != nil {
		return nil, s.configError(err)
	}
	s.findDefaultLog(data)
	for _, check := range []func() error{
		s.parse, s.parsePrevious, s.parseState, s.checkPresent, s.checkFiles, s.parseNames, s.parseScopes,
		s.parseRemote,
	} {
		if err := check(); err != nil {
			return nil, s.configError(err)
		}
	}
	s.blanks = config.DescribeBlanks(data, &s.Config, laterDefaults)
	return s, nil
}

// laterDefaults has the defaults of the security settings that setDefaults leaves empty, by the end of their paths.
var laterDefaults = map[string]string{
	"mesh.passthrough": "true", "rotation.crossSign": "its default", "kuma.mode": "off", "tokenReview": "never",
	"pathNormalization": "that of meshConfig, or BASE,", "minProtocolVersion": "that of meshConfig, or TLSV1_2,",
	"egressNamespaces": "an empty list", "linkerd.defaultPolicy": "all-unauthenticated",
}

// configError prefixes err with the name of the config file.
func (s *Settings) configError(err error) error { return fmt.Errorf("config %s: %w", s.file, err) }

// explainStore adds a remedy to an error from opening the state.
func (s *Settings) explainStore(err error) error {
	if seen := replica.CheckUnseen(s.stateStore.MarkFile(), s.domain, s.State.SealingKey); seen != nil &&
		errors.Is(err, store.ErrMissing) {
		return fmt.Errorf("%w: %w. If you have only changed the store in the config, run `chancery state move --from "+
			"OLD-FILE` instead", err, seen)
	}
	return s.stateStore.Explain(err, s.file)
}

// CheckDomain compares the config's trust domain and issuers with those of the CA.
func (s *Settings) CheckDomain(doc *document.Document) error {
	return cmp.Or(doc.CheckDomain(s.domain), s.CheckIssuers(doc.Names(s.domain)...))
}

// InLine switches to the name of the document's trust domain lineage, whichever of its names the config uses. Records
// and MACs are keyed by that name.
func (s *Settings) InLine(doc *document.Document) {
	if doc != nil {
		s.domain, _ = doc.LineageKey(s.domain)
	}
}

// RootsFile is the file in the state directory with the roots for agents.
func (s *Settings) RootsFile() string { return s.stateStore.Beside("roots.pem") }

// AdminSocket is the path of the admin socket, in the state directory.
func (s *Settings) AdminSocket() string { return s.stateStore.AdminSocket() }

// Store returns the settings of the state store.
func (s *Settings) Store() *backends.Settings { return s.stateStore }

// parseProfileAndKeys validates the two groups that decide the key type of SVIDs.
func (s *Settings) parseProfileAndKeys() error {
	profile, err := ca.NewProfile("workload", s.Profile)
	if err != nil {
		return err // it names the profile
	}
	s.keys, err = sources.ParseKeys(s.Keys)
	if err != nil {
		return err
	}
	s.profile, err = s.keys.ApplyTo(profile)
	return err
}

// parse validates most groups. The order matters, because later ones use the results of earlier ones.
func (s *Settings) parse() (err error) {
	s.domain, err = trust.ParseDomain(s.TrustDomain)
	if err != nil {
		return fmt.Errorf("trustDomain: %w", err)
	}
	s.aliases, err = ParseAliases(s.TrustDomainAliases, s.domain)
	if err != nil {
		return err
	}
	if err := s.parseProfileAndKeys(); err != nil {
		return err
	}
	if err := checkDefaultCommonName(s.DefaultCommonName); err != nil {
		return err
	}
	if _, err := s.Logs.Parse(); err != nil {
		return err
	}
	s.lifetimes, err = ParseLifetimes(s.Lifetimes, s.profile.DefaultTTL())
	if err != nil {
		return err
	}
	s.federation, err = federation.Parse(s.Federation, s.BundleEndpoint, s.domain, s.aliases)
	if err != nil {
		return err
	}
	s.rotation, err = adminapi.ParseRotation(s.Rotation.AtLeast(s.federation.Readers()), s.profile.MaxTTL(),
		s.lifetimes.Root)
	if err != nil {
		return err
	}
	s.replacement, err = s.Rotation.Replace.Parse()
	if err != nil {
		return err
	}
	s.jwt, err = jwtkeys.Parse(s.JWT)
	if err != nil {
		return err
	}
	s.admission, err = ParseAdmission(s.Admission)
	if err != nil {
		return err
	}
	s.connections, err = ParseConnections(s.Connections)
	if err != nil {
		return err
	}
	s.minTLS, err = s.MinTLSVersion.parse()
	if err != nil {
		return err
	}
	if err := s.parseClusters(); err != nil {
		return err
	}
	s.parent, err = sources.ParseParent(s.Parent)
	if err != nil {
		return err
	}
	anyDomain := func(trust.Domain) bool { return true } // see CheckIssuers
	s.grants, err = parseDownstream(s.Issuers, s.domain, anyDomain)
	if err != nil {
		return err
	}
	if err := s.Machines.Check(); err != nil {
		return err
	}
	if err := siblings.Check(s.Siblings); err != nil {
		return err
	}
	if err := config.CheckAddress("listen", s.Listen); err != nil {
		return err
	}
	return config.CheckAddress("metrics", s.Metrics)
}

// parseClusters parses the clusters, and the settings that refer to them.
func (s *Settings) parseClusters() (err error) {
	s.clusters, err = clusters.Parse(s.Clusters)
	if err != nil {
		return err
	}
	if err := s.parseFeeds(); err != nil {
		return err
	}
	s.signing, err = signer.Parse(s.Signing, s.profile, s.clusters)
	if err != nil {
		return err
	}
	s.publishing, err = publish.Parse(s.Publishing, s.domain, s.clusters)
	return err
}

// parseState validates the group `state`. It runs after `keys` is parsed, because not every key store works with every
// state store.
func (s *Settings) parseState() (err error) {
	s.stateStore, err = backends.Parse(s.State)
	if err != nil {
		return err
	}
	if s.stateStore.Shared() && s.keys.Local() {
		return fmt.Errorf(
			"keys.dir and state.%s are both set; every server on a shared store needs access to the keys, and a "+
				"directory is local to one: remove keys to seal them in the state, or use pkcs11, kms or secrets",
			s.stateStore.Kind())
	}
	return nil
}

// checkPresent checks that auditLog is set, and that `issuer` is complete.
func (s *Settings) checkPresent() error {
	if s.AuditLog == "" {
		return errors.New("auditLog is missing; set a file, such as audit.jsonl")
	}
	return s.Issuer.check()
}

// check checks that exactly one directory is set. A nil c is valid.
func (c *IssuerConfig) check() error {
	switch {
	case c != nil && c.CACerts != "" && c.TLS != "":
		return errors.New("issuer: cacerts and tls are both set; set the one that matches the directory's layout")
	case c != nil && c.CACerts == "" && c.TLS == "":
		return errors.New("issuer: set cacerts or tls to a directory, or remove issuer")
	}
	return nil
}

// checkFiles rejects a path that is used for two purposes.
func (s *Settings) checkFiles() error {
	written := []config.File{
		{Field: "state.sqlite", Path: s.State.SQLite}, {Field: "state.sealingKey", Path: s.State.SealingKey},
		{Field: "auditLog", Path: s.AuditLog}, {Field: "the high-water mark file", Path: s.stateStore.MarkFile()},
		{Field: "issuanceLog", Path: s.IssuanceLog}, {Field: "addrFile", Path: s.AddrFile},
		{Field: "keys.dir", Path: s.Keys.Dir}, {Field: "the record of server names", Path: s.serverNamesFile()},
		{Field: "the roots file for agents", Path: s.RootsFile()}, {Field: "the admin socket", Path: s.AdminSocket()},
	}
	written = append(append(written, s.meshCaches()...), config.File{Field: "the saved issuer key", Path: s.SavedKeys()})
	file, err := filepath.Abs(s.file)
	if err != nil {
		return err
	}
	return config.CheckDistinct(written, append(s.readFiles(), config.File{Field: "this config", Path: file}))
}

// readFiles lists the files that the config names and the server only reads.
func (s *Settings) readFiles() []config.File {
	read := []config.File{{Field: "keys.passphraseFile", Path: s.Keys.PassphraseFile}}
	if i := s.Issuer; i != nil {
		read = append(read, config.File{Field: "issuer.cacerts", Path: i.CACerts},
			config.File{Field: "issuer.tls", Path: i.TLS})
	}
	if p := s.State.Postgres; p != nil {
		read = append(read, config.File{Field: "state.postgres.passwordFile", Path: p.PasswordFile})
	}
	if k := s.State.Kubernetes; k != nil {
		read = append(read, config.File{Field: "state.kubernetes.kubeconfig", Path: k.Kubeconfig})
	}
	for i, c := range s.Clusters {
		read = append(read, config.File{Field: fmt.Sprintf("clusters[%d].jwksFile", i), Path: c.JWKSFile},
			config.File{Field: fmt.Sprintf("clusters[%d].kubeconfig", i), Path: c.Kubeconfig})
	}
	read = slices.Concat(read, s.federation.Files(), s.Policy.Read(), s.Mesh.Read())
	for _, path := range slices.Concat(s.Parent.Paths(), s.Previous.Parent.Paths()) {
		read = append(read, config.File{Field: "a file named in parent", Path: *path})
	}
	return read
}

// parseNames reads the bounds of workloads' names, and splits the server's own into DNS names and IPs.
func (s *Settings) parseNames() (err error) {
	s.dnsNames, err = dnsnames.Parse(s.DNSNames)
	if err != nil {
		return err
	}
	s.dns, s.ips, err = ParseNames(s.ServerNames, s.Listen)
	s.dns = collect.AppendNew(s.dns, s.linkerd.ServerNames...)
	return err
}

// plugged returns the directory and its layout, or nil if c is nil.
func (c *IssuerConfig) plugged() *authority.Plugged {
	switch {
	case c == nil:
		return nil
	case c.CACerts != "":
		return &authority.Plugged{Dir: c.CACerts, Layout: plugged.CACerts, ForgetKey: c.ForgetKey}
	}
	return &authority.Plugged{Dir: c.TLS, Layout: plugged.TLS, ForgetKey: c.ForgetKey}
}

// plugged returns the plugged-in files together with the previous ones, or nil.
func (s *Settings) plugged() *authority.Plugged {
	p := s.Issuer.plugged()
	if p != nil {
		p.Previous = s.Previous.Issuer.plugged()
	}
	return p
}

// hasServed reports whether a server has run in the state directory.
func (s *Settings) hasServed() bool {
	return slices.ContainsFunc([]string{"consumers.sealed", "consumers.journal"}, func(name string) bool {
		_, err := os.Stat(filepath.Join(s.State.Dir, name))
		return err == nil
	})
}

// SavedKeys is the file with the sealed key of the last good plugged-in issuer.
func (s *Settings) SavedKeys() string { return filepath.Join(s.State.Dir, "issuer.sealed") }

// Profiles returns the kinds of certificate that an issuer must be able to sign for this server.
func (s *Settings) Profiles() []*ca.Profile {
	all := []*ca.Profile{s.profile, ca.ServerProfile().Requiring(s.dns, s.ips)}
	if p := s.linkerd.Profile; p != nil {
		all = append(all, p)
	}
	return all
}

// MaxTTL is the longest lifetime of workload certificates.
func (s *Settings) MaxTTL() time.Duration { return s.profile.MaxTTL() }

// Domain is the trust domain.
func (s *Settings) Domain() trust.Domain { return s.domain }
