package server

import (
	"context"

	"github.com/chancery-project/chancery/server/sources"
)

// reseal seals the state again with the first key of the sealing key file.
func (s *core) reseal(ctx context.Context) (remaining []string, err error) {
	c := s.settings
	return resealState(ctx, resealEnv{
		KeyFile: c.State.SealingKey, Sealer: s.sealer, Authority: s.authority, StatusRecords: s.statusRecords,
		KeyStores: []*sources.KeySettings{c.keys, c.previousKeys}, Logger: s.logger,
	})
}
