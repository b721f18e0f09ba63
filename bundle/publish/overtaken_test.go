//go:build !noclientset

package publish

import (
	"crypto/x509"
	"errors"
	"net/http"
	"path"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/test/process"
)

// lateAnswers delays the response to the request that creates the named object, until release is closed.
type lateAnswers struct {
	next    http.RoundTripper
	name    string
	release chan struct{}
}

func (l lateAnswers) RoundTrip(q *http.Request) (*http.Response, error) {
	answer, err := l.next.RoundTrip(q)
	if err == nil && answer.StatusCode == http.StatusCreated && path.Base(q.URL.Path) == l.name {
		select {
		case <-l.release:
		case <-q.Context().Done():
		}
	}
	return answer, err
}

// TestDeletedBeforeTheWriteIsAnswered checks that a late response to a write does not overwrite a deletion that the
// watch reported in the meantime.
func TestDeletedBeforeTheWriteIsAnswered(t *testing.T) {
	t.Parallel()
	for _, resource := range []string{trustBundles, "configmaps"} {
		t.Run(resource, func(t *testing.T) {
			t.Parallel()
			root := newRoot("one")
			late := lateAnswers{release: make(chan struct{})}
			w := newWriterFixture(t, server(t), []*x509.Certificate{root}, func(w *writerFixture, c *WriterConfig) {
				late.name = w.names[0]
				if resource == trustBundles {
					late.name = BundleName(w.signer, Live)
				}
				c.REST, c.HTTP = account(t, w.Server, w.role())
				late.next = c.HTTP.Transport
				c.HTTP = &http.Client{Transport: late}
			})
			ns := w.namespace(true)
			there := func() {
				t.Helper()
				w.has(ns, w.names[0], "root-cert.pem", pemOf(root))
				w.trusts(Live, pemOf(root))
				w.published()
			}
			there()
			remove := w.Client.CoreV1().ConfigMaps(ns).Delete
			if resource == trustBundles {
				remove = w.Client.CertificatesV1().ClusterTrustBundles().Delete
			}
			if err := remove(t.Context(), late.name, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
			process.Eventually(t, process.Timeout, "the watch has told that it is gone", func() error {
				if len(w.publisher.Unpublished()) == 0 {
					return errors.New("all counts as published")
				}
				return nil
			})
			close(late.release)
			there()
		})
	}
}
