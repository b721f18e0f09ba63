package lifecycle

import (
	"crypto/tls"
	"fmt"
	"net"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// setJudgesLifetime changes their registrations. Zero stands for the servers' default.
func (s *site) setJudgesLifetime(lifetime time.Duration) {
	list := s.server().Run("chancery registration list")
	for _, p := range s.judges {
		id := s.find(list, `(?m)^(\w+) .*user:`+p.name+`\b`)
		s.server().Run(fmt.Sprint("chancery registration update ", id, " --ttl ", lifetime))
	}
}

func (s *site) awaitLifetime(lifetime time.Duration) {
	s.Helper()
	process.Eventually(s, process.Timeout, "the judges have the new lifetime", func() error {
		return s.judgesServe(lifetime)
	})
}

// judgesServe checks that each judge presents a valid SVID that expires within a lifetime.
func (s *site) judgesServe(lifetime time.Duration) error {
	for _, p := range s.judges {
		expiry, err := s.servedUntil(p)
		if err != nil {
			return fmt.Errorf("reading the SVID of %s: %w", p.name, err)
		}
		if left := time.Until(expiry); left <= 0 || left > lifetime+time.Second {
			return fmt.Errorf("the SVID of %s has %v left; its lifetime should be %v", p.name, left, lifetime)
		}
	}
	return nil
}

// servedUntil needs no SVID, because under TLS 1.3 a client's handshake ends before the server refuses it.
func (s *site) servedUntil(p *program) (expiry time.Time, err error) {
	err = s.network.Inside(func() error {
		dialer := &net.Dialer{Timeout: requestTimeout}
		address := fmt.Sprint(p.host.Address, ":", p.port)
		conn, err := tls.DialWithDialer(dialer, "tcp", address, &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			return err
		}
		defer conn.Close()
		expiry = conn.ConnectionState().PeerCertificates[0].NotAfter
		return nil
	})
	return expiry, err
}
