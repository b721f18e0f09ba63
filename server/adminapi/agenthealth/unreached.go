package agenthealth

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/evidence"
)

const (
	// recordEvery is how often SeenFile is written while agents are connected.
	recordEvery = time.Hour
	// expectedFor is how long after the last write of SeenFile a restarted server still expects agents.
	expectedFor = 7 * 24 * time.Hour
)

// unreached reports whether the replica may be cut off from all its agents: it has had agents before, but none has
// connected since it started. Nothing else would show that, because it expects only the sidecars that it has seen
// since.
func (s *Service) unreached() bool {
	return !s.reached.Load() && (s.hadAgents || (s.config.Records != nil && len(s.config.Records.RecordedAgents()) > 0))
}

// hadAgents reports whether an earlier run had agents. The records of agents are not enough, because they are dropped
// when their SVIDs expire, and an outage can last longer. So SeenFile is read too.
func (c *Config) hadAgents() bool {
	var seen time.Time
	if data, err := infile.Read(c.SeenFile, 64); err == nil && seen.UnmarshalText(data) == nil {
		if time.Since(seen) < expectedFor {
			return true
		}
	}
	known := func(a evidence.AbsentAgent) bool { return a != evidence.AbsentAgent{} }
	return c.Records != nil && slices.ContainsFunc(c.Records.RecordedAgents(), known)
}

// recordAgents writes the time to SeenFile, and reports whether it did.
func (c *Config) recordAgents(now time.Time) bool {
	return c.SeenFile != "" && process.ReplaceFile(c.SeenFile, []byte(now.UTC().Format(time.RFC3339)), 0o600) == nil
}
