package server

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/state/formats"
)

func (s *core) openFormats() {
	c := s.settings
	features := map[string]int{}
	if c.JWT != nil {
		features["jwt"] = document.MaxFormat
	}
	if c.Machines != nil && c.Machines.PurgeAfter != "" {
		features["machines.purgeAfter"] = document.FollowedFormat
	}
	if on := c.Rotation.CrossSign; on != nil && *on {
		features["rotation.crossSign"] = document.CrossFormat
		s.logger.Warn("with rotation.crossSign: true, a root rotation breaks programs that use java-spiffe; " +
			"see docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root")
	}
	s.formats = &formats.Controller{
		Replica: s.authority.Hold, Rows: s.rows, Logger: s.logger, Configured: c.State.Format, Features: features,
	}
	s.add(s.formats)
}
