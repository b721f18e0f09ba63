package csr

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/audit"
)

// auditedService returns a service, and a function that closes its audit log and reads it.
func auditedService(t *testing.T) (*Service, func() []byte) {
	path := filepath.Join(t.TempDir(), "audit")
	log, err := audit.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	s, err := NewService(Config{
		Clusters: map[string]ClusterConfig{"k": {}}, Log: log, Logger: slog.New(slog.DiscardHandler), Metrics: NewMetrics(prometheus.NewRegistry()),
	})
	if err != nil {
		t.Fatal(err)
	}
	return s, func() []byte {
		log.Close()
		text, _ := os.ReadFile(path)
		return text
	}
}

func TestEvictedMachinesDoNotFloodTheAuditLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, audited := auditedService(t)
		for range 24 * 120 { // ten machines ask twice a minute for a day
			for host := range 10 {
				s.outcomes.denied(caller{remote: fmt.Sprintf("192.0.2.%d:1", host)}, "", unauthenticated(ReasonMachineUnknown, "no"))
			}
			time.Sleep(30 * time.Second)
		}
		s.outcomes.denied(caller{remote: "192.0.2.1:1"}, "", unauthenticated(ReasonNoCredential, "another caller"))
		time.Sleep(2 * time.Hour)
		text := audited()
		if lines := bytes.Count(text, []byte("\n")); lines > 250 || !bytes.Contains(text, []byte("another caller")) ||
			!bytes.Contains(text, []byte("more refusals in the last hour")) {
			t.Errorf("got %d lines; want a burst, six an hour, and the other caller", lines)
		}
	})
}

func TestUnauthenticatedRefusalsAreSummarized(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, audited := auditedService(t)
		for range 10_000 {
			s.outcomes.denied(caller{}, "", unauthenticated(ReasonNoCredential, "none"))
		}
		s.outcomes.denied(caller{remote: "192.0.2.1:1"}, "", unauthenticated(ReasonNoCredential, "another host"))
		time.Sleep(2 * time.Minute)
		text := audited()
		if lines := bytes.Count(text, []byte("\n")); lines != 22 ||
			!bytes.Contains(text, []byte("9980 more refusals")) || !bytes.Contains(text, []byte("another host")) {
			t.Errorf("got %d lines; want 20 of one host, one of another, and a summary", lines)
		}
	})
}
