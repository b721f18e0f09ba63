package server

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
)

// ConnectionsConfig controls when client connections close.
type ConnectionsConfig struct {
	// MaxAge is the age (±10%) at which a client is told to reconnect; calls in progress finish. Sync streams close at
	// 70-90% of it. 1m to 24h. Default 30m.
	MaxAge string `json:"maxAge,omitempty"`
	// DrainDelay is how long a stopping server keeps serving while it reports not ready, such as 10s behind a
	// Kubernetes Service. At most 5m. Default 0s.
	DrainDelay string `json:"drainDelay,omitempty"`
}

// The bounds of connections.maxAge and connections.drainDelay.
const (
	minAge   = time.Minute
	maxAge   = 24 * time.Hour
	maxDelay = 5 * time.Minute
)

// ConnectionTimes is a validated ConnectionsConfig.
type ConnectionTimes struct {
	MaxAge     time.Duration // 0 = the default
	DrainDelay time.Duration
}

// ParseConnections validates the group `connections`.
func ParseConnections(c ConnectionsConfig) (t ConnectionTimes, err error) {
	t.MaxAge, err = config.Duration("connections.maxAge", c.MaxAge)
	if err != nil {
		return t, err
	}
	t.DrainDelay, err = config.Duration("connections.drainDelay", c.DrainDelay)
	if err != nil {
		return t, err
	}
	if t.MaxAge != 0 && (t.MaxAge < minAge || t.MaxAge > maxAge) {
		return t, fmt.Errorf("connections.maxAge: %s must be between %s and %s; omit it for the default",
			text.FlagValue(t.MaxAge), text.FlagValue(minAge), text.FlagValue(maxAge))
	}
	if t.DrainDelay > maxDelay {
		return t, fmt.Errorf("connections.drainDelay: %s must be at most %s; it delays every shutdown",
			text.FlagValue(t.DrainDelay), text.FlagValue(maxDelay))
	}
	return t, nil
}
