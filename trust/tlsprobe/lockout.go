package tlsprobe

import (
	"errors"
	"syscall"
	"time"
)

// Lockout paces the probes of one listener. MySQL and MariaDB block an address after 100 failed handshakes, and forget
// them only at a login or a restart. So the pause doubles after every third, and the 75th comes after years.
type Lockout struct {
	counted int
	until   time.Time
}

// Record notes the result of a probe.
func (l *Lockout) Record(r Result) {
	if errors.Is(r.Err, syscall.ECONNREFUSED) {
		*l = Lockout{}
	} else if r.counted {
		l.counted++
		l.until = time.Now().Add(time.Second << min(l.counted/3, 30))
	}
}

// Until returns the time before which no further probe may begin.
func (l *Lockout) Until() time.Time { return l.until }
