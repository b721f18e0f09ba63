package server

import (
	"context"

	"github.com/chancery-project/chancery/internal/state/reseal"
	"github.com/chancery-project/chancery/internal/trust/sources"
)

// reseal seals the state again with the first key of the sealing key file.
func (s *core) reseal(ctx context.Context) (remaining []string, err error) {
	c := s.settings
	return reseal.ResealState(ctx, reseal.ResealEnv{
		KeyFile: c.State.SealingKey, Sealer: s.sealer, Authority: s.authority, Board: s.board,
		KeyStores: []*sources.KeySettings{c.keys, c.previousKeys}, Logger: s.logger,
	})
}
