package federation

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// readEvery is how often the endpoint's certificate files are checked for new contents.
const readEvery = 10 * time.Second

// newKeyPair returns the poller of an externally renewed certificate and key. An expired certificate never replaces
// another. If it is the first, it is served and reported, because a server that refused to start would also stop
// issuing.
func newKeyPair(certificate, key string, logger *slog.Logger) *task.Poller[*tls.Certificate] {
	p := &task.Poller[*tls.Certificate]{
		Every: readEvery,
		Read:  func() (*tls.Certificate, error) { return readPair(certificate, key) },
		Equal: func(a, b *tls.Certificate) bool { return slices.EqualFunc(a.Certificate, b.Certificate, bytes.Equal) },
		Failure: task.Failure{
			Logger: logger, Message: "cannot read the bundle endpoint certificate; keeping the current one, if any",
			Severe: true, EachReason: true,
		},
	}
	p.Apply = func(next *tls.Certificate) error {
		if p.Current() == nil {
			return nil
		}
		expiry := next.Leaf.NotAfter
		if time.Now().After(expiry) {
			return fmt.Errorf("certificate %s expired at %s", certificate, text.Time(expiry))
		}
		logger.Info("bundle endpoint certificate reloaded", "not_after", text.Time(expiry))
		return nil
	}
	return p
}

func readPair(certificateFile, keyFile string) (*tls.Certificate, error) {
	certificate, certificateErr := readFile(certificateFile)
	key, keyErr := readFile(keyFile)
	if err := cmp.Or(certificateErr, keyErr); err != nil {
		return nil, err
	}
	pair, err := parsePair(certificate, key)
	if err != nil {
		return nil, fmt.Errorf("certificate %s and key %s: %w", certificateFile, keyFile, err)
	}
	return &pair, nil
}

// parsePair converts the files to the PEM that crypto/tls reads. One file may hold both. Its errors hold no key.
func parsePair(certificate, key []byte) (tls.Certificate, error) {
	signer, err := trust.ParseKey(key)
	if err != nil {
		return tls.Certificate{}, err
	}
	keyPEM, err := trust.EncodeKey(signer)
	if err != nil {
		return tls.Certificate{}, err
	}
	blocks, err := pki.Decode(certificate)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(bytes.Join(collect.Map(blocks, pem.EncodeToMemory), nil), keyPEM)
}

// readFile reads a file of limited size.
func readFile(path string) ([]byte, error) { return infile.Read(path, trust.MaxPEMBytes) }
