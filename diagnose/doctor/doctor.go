package doctor

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/server"
)

// Examine checks the server or agent that a config file describes. It reads the file with the extensions of its kind.
func Examine(
	ctx context.Context, file string, offline bool, servers []server.Extension, agents []agent.Extension,
) (*status.Report, error) {
	data, err := config.Read(file)
	if err != nil {
		return nil, err
	}
	if IsAgentConfig(data) {
		s, err := agent.Load(file, agents)
		if err != nil {
			return nil, err
		}
		return withConfig(examineAgent(ctx, s, offline), agent.Check(data, file, false, agents)), nil
	}
	s, err := server.Load(file, servers)
	if err != nil {
		return nil, err
	}
	if err := config.Absolute(".", &file); err != nil {
		return nil, err
	}
	return withConfig(examineServer(ctx, s, file, offline, time.Now()), server.Check(ctx, data, file, servers)), nil
}

// withConfig adds a finding if the config cannot start. It adds none if the report has another critical finding, which
// may have the same cause and has a more specific remedy. A process that is down is only a symptom, so it does not
// count.
func withConfig(r *status.Report, check *config.Check) *status.Report {
	explained := slices.ContainsFunc(r.Findings, func(f health.Finding) bool {
		isCause := f.Severity == health.Critical && f.ID != "server.down" && f.ID != "agent.down"
		return isCause || f.ID == "config.invalid"
	})
	if check.Err != nil && !explained {
		r.Findings = append(r.Findings,
			health.Found("config.invalid", health.Warning, "the config file", "cannot be used: %v", check.Err))
		health.Sort(r.Findings)
		r.Severity = health.Worst(r.Findings)
	}
	return r
}

// IsAgentConfig reports whether a config has a key that only an agent's has, and lacks a server's required ones. A
// malformed config counts as a server's, whose loader reports the error.
func IsAgentConfig(data []byte) bool {
	var fields map[string]any
	if text, err := yamldoc.One(data); err != nil || json.Unmarshal(text, &fields) != nil {
		return false
	}
	for _, name := range []string{"tokenFile", "serverRoots", "identity", "machine", "node", "socket"} {
		if _, ok := fields[name]; ok {
			return fields["state"] == nil || fields["auditLog"] == nil
		}
	}
	return false
}
