package document

import (
	"crypto/x509"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// parsed caches the certificates of all versions of the document. Most changes leave the authorities as they are, and
// several components read them after each change.
var parsed certificateCache

// maxParsed bounds the PEM text whose certificates are cached, in bytes. A document has a few kilobytes of it.
const maxParsed = 256 << 10

// certificateCache holds parsed certificates by their PEM text. It is safe for concurrent use.
type certificateCache struct {
	mu     sync.Mutex
	byText map[string][]*x509.Certificate
	size   int // of the keys
}

// certificates parses PEM text, or finds the result in the cache. It returns shallow copies, so that a caller may
// assign to their fields.
func (c *certificateCache) certificates(text string) ([]*x509.Certificate, error) {
	c.mu.Lock()
	certs, known := c.byText[text]
	c.mu.Unlock()
	if !known {
		var err error
		if certs, err = trust.ParseCertificates([]byte(text)); err != nil {
			return nil, err
		}
		c.add(text, certs)
	}
	return collect.Map(certs, clone), nil
}

// add caches the certificates of a text. It empties a full cache first, which drops the authorities that have left the
// document.
func (c *certificateCache) add(text string, certs []*x509.Certificate) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byText == nil || c.size+len(text) > maxParsed {
		c.byText = map[string][]*x509.Certificate{}
		c.size = 0
	}
	c.byText[text] = certs
	c.size += len(text)
}
