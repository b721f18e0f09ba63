package agenthealth

import (
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/limits"
)

const (
	// rejectionMemory exceeds an agent's longest pause between two attempts to connect.
	rejectionMemory = 90 * time.Second
	// maxRejectingHosts bounds what unauthenticated clients can make the server remember.
	maxRejectingHosts = 1000
)

// handshakeTable counts, by address, the handshakes that clients aborted because of the server's certificate.
type handshakeTable struct {
	mu    sync.Mutex
	hosts map[string]rejections
}

// rejections counts the aborted handshakes of one host.
type rejections struct {
	count uint64
	last  time.Time
}

// CertificateRejected records that a client aborted a handshake because of the server's certificate.
func (s *Service) CertificateRejected(remote string) { s.handshakes.add(limits.Host(remote)) }

// add counts a rejection. It ignores a new host while the table is full, and restarts the count after a long pause.
func (t *handshakeTable) add(host string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, known := t.hosts[host]
	if !known {
		t.sweep()
		if len(t.hosts) >= maxRejectingHosts {
			return
		}
	}
	if time.Since(r.last) > rejectionMemory {
		r.count = 0
	}
	t.hosts = collect.Put(t.hosts, host, rejections{r.count + 1, time.Now()})
}

// sweep drops the hosts without a rejection in the last rejectionMemory. The caller holds mu.
func (t *handshakeTable) sweep() {
	oldest := time.Now().Add(-rejectionMemory)
	maps.DeleteFunc(t.hosts, func(_ string, r rejections) bool { return r.last.Before(oldest) })
}

func (t *handshakeTable) list() (all []*adminv1.RejectingClient) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sweep()
	for host, r := range t.hosts {
		all = append(all,
			&adminv1.RejectingClient{Host: host, Count: r.count, SinceLast: durationpb.New(time.Since(r.last))})
	}
	return all
}
