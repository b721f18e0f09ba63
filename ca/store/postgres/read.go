package postgres

import (
	"context"

	"github.com/chancery-project/chancery/ca/store"
)

// ReadDocument returns the stored document. Unlike Open, it never upgrades the schema.
func (c Config) ReadDocument(ctx context.Context) (data []byte, version uint64, err error) {
	s, err := open(ctx, c, func(s *Store, ctx context.Context) error {
		v, err := s.readVersion(ctx)
		if err == nil && v == 0 {
			return store.ErrMissing
		}
		return err
	})
	if err != nil {
		return nil, 0, err
	}
	defer s.Close()
	return s.Load(ctx)
}
