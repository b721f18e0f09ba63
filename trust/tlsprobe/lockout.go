package tlsprobe

import (
	"errors"
	"syscall"
	"time"
)

// Lockout paces the probes of one listener. MySQL and MariaDB block an address after 100 failed handshakes, and forget
// them only at a login or a restart. So the pause starts at a second and doubles with every third such failure, and the
// 75th comes after years.
type Lockout struct {
	counted int // the failed handshakes that the database may have counted
	until   time.Time
}

// Record notes the result of a probe. A refused connection means that the database is down, so its count starts again.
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
