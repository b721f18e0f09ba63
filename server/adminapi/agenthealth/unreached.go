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
	// expectedFor is how long after that a server without any agent is in doubt.
	expectedFor = 7 * 24 * time.Hour
)

// unreached reports whether the replica may be cut off from all its agents. It expects only the sidecars that it has
// seen since its start, so nothing else would show that.
func (s *Service) unreached() bool {
	return !s.reached.Load() && (s.hadAgents || (s.config.Records != nil && len(s.config.Records.RecordedAgents()) > 0))
}

// hadAgents reports whether an earlier run had agents. Their records end with their SVIDs, which an outage can outlast.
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

// recordAgents reports whether it has written SeenFile.
func (c *Config) recordAgents(now time.Time) bool {
	return c.SeenFile != "" && process.ReplaceFile(c.SeenFile, []byte(now.UTC().Format(time.RFC3339)), 0o600) == nil
}
