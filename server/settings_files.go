package server

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/server/sources"
)

// checkFiles rejects a path that is used for two purposes.
func (s *Settings) checkFiles() error {
	written := []config.File{
		{Field: "state.sqlite", Path: s.State.SQLite}, {Field: "state.sealingKey", Path: s.State.SealingKey},
		{Field: "auditLog", Path: s.AuditLog}, {Field: "the high-water mark file", Path: s.Storage.store.MarkFile()},
		{Field: "issuanceLog", Path: s.IssuanceLog}, {Field: "addrFile", Path: s.AddrFile},
		{Field: "keys.dir", Path: s.Keys.Dir}, {Field: "the record of server names", Path: s.Storage.serverNamesFile()},
		{Field: "the roots file for agents", Path: s.Storage.RootsFile()},
		{Field: "the admin socket", Path: s.Storage.AdminSocket()},
	}
	written = append(append(written, s.Needs.Written...),
		config.File{Field: "the saved issuer key", Path: s.Storage.SavedKeys()})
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
	read = slices.Concat(read, s.federation.Files(), s.Needs.Read)
	for _, path := range s.parentPaths() {
		read = append(read, config.File{Field: "a file named in parent", Path: *path})
	}
	return read
}

// InvalidFile is a file of an optional feature that cannot be used. Such a file stops only its feature.
type InvalidFile struct {
	Subject, Effect string
	Err             error
}

// InvalidFiles returns the files that a server would report if it started now.
func (s *Settings) InvalidFiles() ([]InvalidFile, error) {
	methods, err := machine.BrokenMethodsOf(s.Machines)
	var ofExtensions []InvalidFile
	for _, x := range s.Extended {
		ofExtensions = append(ofExtensions, x.InvalidFiles()...)
	}
	return invalidFiles(methods, ofExtensions, s.Parent), err
}

// invalidFiles lists the invalid files, given the errors of the enrollment methods by name and the extensions' files.
// It reads parent.files itself.
func invalidFiles(methods map[string]error, others []InvalidFile, parent *sources.ParentConfig) (all []InvalidFile) {
	for _, name := range slices.Sorted(maps.Keys(methods)) {
		all = append(all,
			InvalidFile{"method " + name, "enrolls no machine until its file is corrected", methods[name]})
	}
	all = append(all, others...)
	if parent != nil && parent.Files != nil {
		dir := pluggedIn(&IssuerConfig{CACerts: parent.Files.CACerts, TLS: parent.Files.TLS})
		if _, err := plugged.Read(dir.Dir, dir.Layout); err != nil {
			all = append(all, InvalidFile{"parent.files", "signs no issuer until it is corrected", err})
		}
	}
	return all
}
