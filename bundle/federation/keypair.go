package federation

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// readEvery is how often the endpoint's certificate files are checked for new contents.
const readEvery = 10 * time.Second

// keyPair is an externally renewed certificate and key. An invalid pair is ignored, and the last good one stays.
type keyPair struct {
	certificate, key string // files
	logger           *slog.Logger

	current atomic.Pointer[tls.Certificate]
	failed  atomic.Pointer[error] // error of the last read
	seen    [2][]byte             // contents last read; owned by the caller of read
}

func (k *keyPair) read() error {
	var data [2][]byte
	for i, path := range []string{k.certificate, k.key} {
		var err error
		if data[i], err = readFile(path); err != nil {
			return err
		}
	}
	if k.current.Load() != nil && bytes.Equal(data[0], k.seen[0]) && bytes.Equal(data[1], k.seen[1]) {
		return nil
	}
	pair, err := parsePair(data[0], data[1])
	if err != nil {
		return fmt.Errorf("certificate %s and key %s: %w", k.certificate, k.key, err)
	}
	// At startup an expired certificate is served and reported: stopping issuance would be worse than failing to
	// federate.
	if end := pair.Leaf.NotAfter; time.Now().After(end) && k.current.Load() != nil {
		return fmt.Errorf("certificate %s expired at %s", k.certificate, text.Time(end))
	}
	k.seen = data
	k.current.Store(&pair)
	return nil
}

// parsePair also reads the encodings that crypto/tls does not, such as OpenSSL's ML-DSA keys. Its errors hold no key.
func parsePair(certificate, key []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(certificate, key)
	if err == nil {
		return pair, nil
	}
	signer, err := trust.ParseKey(key)
	if err == nil {
		key, err = trust.EncodeKey(signer)
	}
	if err != nil {
		return pair, err
	}
	blocks, err := pki.Decode(certificate)
	if err != nil {
		return pair, err
	}
	chain, err := pki.ParseBlocks(slices.DeleteFunc(blocks, func(b *pem.Block) bool {
		return strings.HasSuffix(b.Type, "PRIVATE KEY") || b.Type == "EC PARAMETERS" // one file may hold both
	}), x509.ParseCertificate)
	if err != nil {
		return pair, err
	}
	return tls.X509KeyPair(trust.EncodeCertificates(chain...), key)
}

// run reloads the files until ctx is canceled.
func (k *keyPair) run(ctx context.Context) {
	was := k.current.Load()
	for range clock.Ticks(ctx, readEvery) {
		err := k.read()
		if before := k.err(); err != nil && (before == nil || before.Error() != err.Error()) {
			k.logger.Error("cannot reload the bundle endpoint certificate; keeping the current one, if any",
				"reason", err.Error())
		}
		k.failed.Store(nil)
		if err != nil {
			k.failed.Store(&err)
		}
		if now := k.current.Load(); now != was {
			k.logger.Info("bundle endpoint certificate reloaded",
				"not_after", text.Time(now.Leaf.NotAfter))
			was = now
		}
	}
}

func (k *keyPair) err() error {
	if p := k.failed.Load(); p != nil {
		return *p
	}
	return nil
}

// readFile reads a file of limited size.
func readFile(path string) ([]byte, error) { return infile.Read(path, trust.MaxPEMBytes) }
