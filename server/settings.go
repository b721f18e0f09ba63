package server

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"time"

	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/csr/certmanager"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Settings is a validated config file, with defaults set, paths absolute and values parsed.
type Settings struct {
	Config
	Storage *Storage
	Sources *Sources
	Backups BackupHistory
	// Extended has the settings of each extension, and Needs what they ask for.
	Extended []ExtensionSettings
	Needs    Needs
	// Doctor enables remote diagnosis. Its checks are in a package that this one cannot import. Optional.
	Doctor Doctor

	file       string
	source     []byte      // the contents of the file, if it can be read again
	blanks     []string    // describe the keys without a value
	extensions []Extension // for reloads

	aliases     []trust.Domain // trustDomainAliases
	profile     *ca.Profile
	lifetimes   *Lifetimes
	rotation    adminapi.RotationTimes
	grants      map[trust.ID]csr.DownstreamGrant // the parsed key issuers, by the downstream server's identity
	admission   admission.Config
	connections ConnectionTimes
	minTLS      uint16
	dns         []string // with ips, the names in the server's certificate
	ips         []netip.Addr
	dnsNames    dnsnames.Settings // of workloads
	clusters    *clusters.Clusters
	federation  *federation.Settings
	admins      adminSettings
	defaultLog  string // the directory of a new issuance log, if the config has no key issuanceLog

	// These are nil if they are not configured.
	naming      *namingserver.Settings
	jwt         *jwtkeys.Settings
	signing     *signer.Settings
	publishing  *publish.Settings
	certManager *certmanager.Settings
	restarts    restartSettings
}

// Load reads a config file. If this process is root, the state that it creates from then on belongs to the owner of the
// state directory.
func Load(file string, extensions []Extension) (*Settings, error) {
	data, err := config.Read(file)
	if err != nil {
		return nil, err
	}
	s, err := parseConfig(data, file, extensions)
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

// configError prefixes err with the name of the config file.
func (s *Settings) configError(err error) error { return fmt.Errorf("config %s: %w", s.file, err) }

// CheckDomain compares the config's trust domain and issuers with those of the CA.
func (s *Settings) CheckDomain(doc *document.Document) error {
	return cmp.Or(doc.CheckDomain(s.Storage.domain), s.CheckIssuers(doc.Names(s.Storage.domain)...))
}

// Profiles returns the kinds of certificate that an issuer must be able to sign for this server.
func (s *Settings) Profiles() []*ca.Profile {
	return append([]*ca.Profile{s.profile, ca.ServerProfile().Requiring(s.dns, s.ips)}, s.Needs.Profiles...)
}

// MaxTTL is the longest lifetime of workload certificates.
func (s *Settings) MaxTTL() time.Duration { return s.profile.MaxTTL() }

// checkDocument compares the config's trust domains with those of the CA.
func (s *Settings) checkDocument(doc *document.Document) error {
	return cmp.Or(s.CheckDomain(doc), s.federation.Check(doc, s.aliases))
}

// shortening says how an issuer with the given lifetime shortens the longest SVID lifetime that the config sets, or
// returns "". A default lifetime is not checked, because the admin has not asked for it.
func (s *Settings) shortening(issuer time.Duration) string {
	switch {
	case s.Profile.MaxTTL != "":
		return pki.Shortening(s.profile.MaxTTL(), issuer)
	case s.Profile.DefaultTTL != "":
		return pki.Shortening(s.profile.Lifetime(0), issuer)
	}
	return ""
}

// HasSavedKey reports whether a server with these settings would start with the saved key of the active issuer.
func (s *Settings) HasSavedKey(doc *document.Document) bool {
	sealer, err := keys.LoadSealer(s.State.SealingKey)
	line, _ := doc.LineageKey(s.Storage.domain)
	c := authority.Config{Domain: line, Sealer: sealer, Plugged: s.Sources.plugged(), SavedKeys: s.Storage.SavedKeys()}
	return err == nil && c.HasSavedKey(doc)
}

// tokenTTL is the default lifetime of JWT-SVIDs, or 0 if they are not enabled.
func (s *Settings) tokenTTL() time.Duration {
	if s.jwt == nil {
		return 0
	}
	return s.jwt.TokenTTL()
}

// authorityConfig returns what a server and the commands that change a stopped one's state have in common.
func (s *Settings) authorityConfig(
	st store.Store, sealer *keys.Sealer, log *audit.Log, logger *slog.Logger,
) authority.Config {
	c := authority.Config{
		Domain: s.Storage.domain, Store: st, Sealer: sealer, Log: log, Logger: logger,
		Replica: s.Storage.store.Replica(), MarkFile: s.Storage.store.MarkFile(), Plugged: pluggedIn(s.Issuer),
		KeyType: s.Sources.keys.Type(), IssuerKeyType: s.Sources.keys.IssuerType(),
		RootTTL: s.lifetimes.Root, IssuerTTL: s.lifetimes.Issuer, Profiles: s.Profiles(),
	}
	if s.certManager != nil {
		c.Secrets = s.profile.ForSecrets(s.certManager.MaxDuration)
	}
	return c
}
