package server

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/store/backends"
	"github.com/chancery-project/chancery/csr/certmanager"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/csr/signer"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/sources"
	"github.com/chancery-project/chancery/trust"
)

// parseConfig parses data as the contents of file. It applies the edits before it validates anything.
func parseConfig(data []byte, file string, extensions []Extension, edits ...func(*Config)) (*Settings, error) {
	s := &Settings{Config: *NewConfig(extensions), file: file, extensions: extensions}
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
	s.Storage = &Storage{sealingKey: s.State.SealingKey, auditLog: s.AuditLog, configFile: file}
	s.Sources = &Sources{config: &s.Config}
	s.Needs = Needs{
		Defaults:  map[string]string{"rotation.crossSign": "its default", "tokenReview": "never"},
		Described: map[string]any{},
	}
	for _, step := range []func() error{s.parse, s.parseState, s.checkPresent, s.checkFiles, s.parseNames} {
		if err := step(); err != nil {
			return nil, s.configError(err)
		}
	}
	var err error
	s.admins, err = parseAdmins(&s.Config, s.clusters)
	if err != nil {
		return nil, s.configError(err)
	}
	s.Backups = newBackupHistory(s.State.Dir, s.Storage.domain)
	s.blanks = config.DescribeBlanks(data, &s.Config, s.Needs.Defaults)
	return s, nil
}

// parse validates most groups. The order matters, because later ones use the results of earlier ones.
func (s *Settings) parse() (err error) {
	s.Storage.domain, err = trust.ParseDomain(s.TrustDomain)
	if err != nil {
		return fmt.Errorf("trustDomain: %w", err)
	}
	s.aliases, err = ParseAliases(s.TrustDomainAliases, s.Storage.domain)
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
	s.federation, err = federation.Parse(s.Federation, s.BundleEndpoint, s.Storage.domain, s.aliases)
	if err != nil {
		return err
	}
	s.rotation, err = adminapi.ParseRotation(s.Rotation.AtLeast(s.federation.Readers()), s.profile.MaxTTL(),
		s.lifetimes.Root)
	if err != nil {
		return err
	}
	if err := s.Sources.parseReplacement(); err != nil {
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
	s.Sources.parent, err = sources.ParseParent(s.Parent)
	if err != nil {
		return err
	}
	anyDomain := func(trust.Domain) bool { return true } // see CheckIssuers
	s.grants, err = parseDownstream(s.Issuers, s.Storage.domain, anyDomain)
	if err != nil {
		return err
	}
	if s.Machines != nil {
		if err := s.Machines.Check(); err != nil {
			return err
		}
	}
	if err := cmp.Or(siblings.Check(s.Siblings), config.CheckAddress("listen", s.Listen),
		config.CheckAddress("metrics", s.Metrics)); err != nil {
		return err
	}
	return s.Sources.parsePrevious(s.Storage.domain)
}

// parseProfileAndKeys validates the two groups that decide the key type of SVIDs.
func (s *Settings) parseProfileAndKeys() error {
	profile, err := ca.NewProfile("workload", s.Profile)
	if err != nil {
		return err // it names the profile
	}
	s.Sources.keys, err = sources.ParseKeys(s.Keys)
	if err != nil {
		return err
	}
	s.profile, err = s.Sources.keys.ApplyTo(profile)
	return err
}

// parseClusters parses the clusters, and the settings that refer to them.
func (s *Settings) parseClusters() (err error) {
	s.clusters, err = clusters.Parse(s.Clusters)
	if err != nil {
		return err
	}
	s.naming, err = namingserver.Parse(s.Naming, s.Storage.domain, s.Clusters)
	if err != nil {
		return err
	}
	if err := s.parseExtensions(); err != nil {
		return err
	}
	supplied := s.Needs.Naming
	s.naming = namingserver.WithRegistry(s.naming, supplied.Clusters, s.Storage.domain, supplied.RootNamespace,
		supplied.ClusterDomain)
	s.signing, err = signer.Parse(s.Signing, s.profile, s.clusters)
	if err != nil {
		return err
	}
	s.certManager, err = certmanager.Parse(s.CertManager, s.clusters)
	if err != nil {
		return err
	}
	s.restarts, err = parseRestarts(s.Restarts, s.clusters)
	if err != nil {
		return err
	}
	s.publishing, err = publish.Parse(s.Publishing, s.Storage.domain, s.clusters)
	return err
}

// parseExtensions validates the keys of the extensions, and collects their needs.
func (s *Settings) parseExtensions() error {
	env := ParseEnv{
		StateDir: s.State.Dir, Profile: s.profile, Clusters: s.clusters, ClusterConfigs: s.Clusters,
		NameAtParent: s.nameAtParent(),
	}
	for _, c := range s.Extensions {
		parsed, err := c.Parse(env, &s.Needs)
		if err != nil {
			return err
		}
		s.Extended = append(s.Extended, parsed)
	}
	return nil
}

// parseState validates the group `state`. It runs after `keys` is parsed, because not every key store works with every
// state store.
func (s *Settings) parseState() (err error) {
	s.Storage.store, err = backends.Parse(s.State)
	if err != nil {
		return err
	}
	if s.Storage.store.Shared() && s.Sources.keys.Local() {
		return fmt.Errorf(
			"keys.dir and state.%s are both set; every server on a shared store needs access to the keys, and a "+
				"directory is local to one: remove keys to seal them in the state, or use pkcs11, kms or secrets",
			s.Storage.store.Kind())
	}
	return nil
}

// checkPresent checks that auditLog is set, and that `issuer` is complete.
func (s *Settings) checkPresent() error {
	if s.AuditLog == "" {
		return errors.New("auditLog is missing; set a file, such as audit.jsonl")
	}
	return checkIssuerFiles(s.Issuer)
}

// parseNames reads the bounds of workloads' names, and splits the server's own into DNS names and IPs.
func (s *Settings) parseNames() (err error) {
	s.dnsNames, err = dnsnames.Parse(s.DNSNames)
	if err != nil {
		return err
	}
	s.dns, s.ips, err = ParseNames(s.ServerNames, s.Listen)
	s.dns = collect.AppendNew(s.dns, s.Needs.ServerNames...)
	return err
}
