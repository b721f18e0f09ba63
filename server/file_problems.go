package server

import (
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/machine"
)

// InvalidFile is a file of an optional feature that cannot be used. Such a file stops only its feature.
type InvalidFile struct {
	Subject, Effect string
	Err             error
}

// InvalidFiles returns the files that a server would report if it started now.
func (c *Settings) InvalidFiles() ([]InvalidFile, error) {
	methods, err := machine.BrokenMethodsOf(c.Machines)
	return c.invalidFiles(methods, c.checkJWKSRoots()), err
}

// invalidFiles lists the invalid files, given the errors of the enrollment methods by name and that of
// policy.jwks.roots. It reads parent.files itself.
func (c *Settings) invalidFiles(methods map[string]error, jwksRoots error) (all []InvalidFile) {
	for _, name := range slices.Sorted(maps.Keys(methods)) {
		all = append(all, InvalidFile{"method " + name, "enrolls no machine until its file is corrected", methods[name]})
	}
	if jwksRoots != nil {
		all = append(all, InvalidFile{
			"policy.jwks.roots", "verifies no server until it is corrected and this server is restarted", jwksRoots,
		})
	}
	if p := c.Parent; p != nil && p.Files != nil {
		dir := (&IssuerConfig{CACerts: p.Files.CACerts, TLS: p.Files.TLS}).plugged()
		if _, err := plugged.Read(dir.Dir, dir.Layout); err != nil {
			all = append(all, InvalidFile{"parent.files", "signs no issuer until it is corrected", err})
		}
	}
	return all
}

// fileProblems reports the invalid files of a running server.
func (s *Server) fileProblems() (all []health.Finding) {
	invalid := s.settings.invalidFiles(s.machines.Methods.Broken(), s.policies.Health.RootsError())
	if err := s.authority.SavedKeys.Err(); err != nil {
		invalid = append(invalid,
			InvalidFile{s.settings.SavedKeys(), "cannot be updated, so a restart may need valid issuer files", err})
	}
	for _, f := range invalid {
		all = append(all, health.Warn("file.invalid", f.Subject, f.Effect, f.Err.Error())...)
	}
	// The server still has the contents of these files, and would miss them only when it restarts.
	for i, k := range s.clusters {
		file := s.settings.Clusters[i].JWKSFile
		if file == "" {
			continue
		}
		if err := k.StaleKeys(); err != nil {
			all = append(all, health.Found("file.unreadable", health.Warning, "keys of cluster "+k.Name+" "+file,
				"cannot be loaded, so the server verifies tokens with its last keys, and none after a restart: %v",
				err).WithRemedy("Restore the cluster's key set in that file; the server reloads it."))
		}
	}
	if _, err := s.settings.loadSealerLike(s.sealer); err != nil {
		subject := "sealing key " + s.settings.State.SealingKey
		all = append(all, health.Found("sealing-key.unusable", health.Critical, subject,
			"cannot be used, so the server would not start again: %v", err))
	}
	return all
}

// loadSealerLike reads the sealing key file, which must open what a running server seals.
func (c *Settings) loadSealerLike(running *keys.Sealer) (*keys.Sealer, error) {
	sealer, err := keys.LoadSealer(c.State.SealingKey)
	if err == nil && !sealer.CheckMAC(nil, running.MAC(nil)) {
		return nil, fmt.Errorf("%s lacks the key with which the server seals the state", c.State.SealingKey)
	}
	return sealer, err
}
