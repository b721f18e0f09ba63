package postgres

import (
	"context"
	"time"
)

// SetTimes sets the call timeout and the keepalive interval of Watch's connection.
func (s *Store) SetTimes(call, silent time.Duration) {
	s.callTimeout = call
	s.keepAlive = silent
}

// Query runs a statement on one of the store's connections and returns its result.
func (s *Store) Query(ctx context.Context, statement string) (text string, err error) {
	_, err = s.exec(ctx, []any{&text}, statement)
	return text, err
}

// WithMigrations adds migrations until the function that it returns is called.
func WithMigrations(more ...string) (restore func()) {
	before := migrations
	migrations = append(append([]string{}, before...), more...)
	return func() { migrations = before }
}
