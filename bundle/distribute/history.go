package distribute

import (
	"context"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// maxLogs is how many issuance logs agents track.
const maxLogs = 100

// history supplies the checkpoints and the high-water mark that agents remember. It implements hub.History.
type history struct {
	config     *Config
	badMarkLog rate.Sometimes // limits warnings about invalid high-water marks
}

// Checkpoints returns the latest checkpoint of each known issuance log, this server's first. It returns nil if this
// server has no log.
func (h *history) Checkpoints() []string {
	if h.config.Issuance == nil {
		return nil
	}
	all := []string{h.config.Issuance.Checkpoint()}
	for _, n := range h.config.StatusRecords.Others() {
		if n.Checkpoint != "" && len(all) < maxLogs {
			all = append(all, n.Checkpoint)
		}
	}
	return all
}

// HighWaterMark returns the high-water mark, which agents present to any server so that it can detect a rollback.
func (h *history) HighWaterMark() *chanceryv1.DocumentMark {
	version, tainted, mac := h.config.Authority.AgentMarks.Current()
	return &chanceryv1.DocumentMark{Version: version, Tainted: tainted, Mac: mac}
}

// CheckHighWaterMark checks a high-water mark from an agent.
func (h *history) CheckHighWaterMark(_ context.Context, m *chanceryv1.DocumentMark) {
	if err := h.config.Authority.AgentMarks.Check(m.GetVersion(), m.GetTainted(), m.GetMac()); err != nil {
		h.badMarkLog.Do(func() { // an agent can send any number of these
			h.config.Logger.Warn("agent sent an invalid high-water mark", "reason", err.Error())
		})
	}
}
