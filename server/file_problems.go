package server

import (
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/machine"
)

// fileProblems reports the invalid files of a running server.
func fileProblems(
	s *replicaState, known []*clusters.Cluster, machines *machine.Registry, extensions []func() []InvalidFile,
) (all []health.Finding) {
	var others []InvalidFile
	for _, list := range extensions {
		others = append(others, list()...)
	}
	invalid := invalidFiles(machines.Methods.Broken(), others, s.settings.Parent)
	if err := s.authority.SavedKeys.Err(); err != nil {
		invalid = append(invalid,
			InvalidFile{s.settings.Storage.SavedKeys(), "cannot be updated, so a restart may need valid issuer files",
				err})
	}
	for _, f := range invalid {
		all = append(all, health.Warn("file.invalid", f.Subject, f.Effect, f.Err.Error())...)
	}
	// The server still has the contents of these files, and would miss them only when it restarts.
	for i, k := range known {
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
	if _, err := s.settings.Storage.loadSealerLike(s.sealer); err != nil {
		subject := "sealing key " + s.settings.State.SealingKey
		all = append(all, health.Found("sealing-key.unusable", health.Critical, subject,
			"cannot be used, so the server would not start again: %v", err))
	}
	return all
}
