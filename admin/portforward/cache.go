package portforward

import (
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/sys"
)

// cache keeps a session between commands, so that each does not leave a request in the cluster. Without it commands
// still work, so its failures are ignored. The zero value keeps nothing.
type cache struct {
	path string // one for each cluster and user name
	user string // digest of the user's groups and attributes, whose change needs a new session
}

type cachedSession struct {
	User    string    `json:"user"`
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
	Key     []byte    `json:"key"` // SEC 1
}

// openCache asks the API server who the user is. The kubeconfig does not tell: an exec plugin may log in as anyone.
func openCache(ctx context.Context, c *cluster) (cache, error) {
	dir, err := os.UserCacheDir()
	if err != nil {
		return cache{}, nil
	}
	var review authenticationv1.SelfSubjectReview
	err = c.create(ctx, &review, "/apis/authentication.k8s.io/v1/selfsubjectreviews")
	if apierrors.IsNotFound(err) || apierrors.IsForbidden(err) {
		return cache{}, nil
	} else if err != nil {
		return cache{}, c.explain("identifying the user", err)
	}
	user := review.Status.UserInfo
	delete(user.Extra, "authentication.kubernetes.io/credential-id") // differs for each token
	slices.Sort(user.Groups)
	return cache{
		path: filepath.Join(dir, "chancery", "sessions", digest([]string{c.config.Host, user.Username})+".json"),
		user: digest(user),
	}, nil
}

func digest(v any) string {
	data, _ := json.Marshal(v) // of strings only
	sum := sha256.Sum256(data)
	return fmt.Sprintf("%x", sum[:16])
}

// load returns a nil key unless there is a session of this user that nobody else could read.
func (c cache) load() (key *ecdsa.PrivateKey, name string, created time.Time) {
	info, err := os.Stat(c.path)
	if err != nil || info.Size() > 4096 || (runtime.GOOS != "windows" && info.Mode().Perm()&0o077 != 0) {
		return nil, "", time.Time{}
	}
	var s cachedSession
	data, err := infile.Read(c.path, 4096)
	if err != nil || json.Unmarshal(data, &s) != nil || s.User != c.user {
		return nil, "", time.Time{}
	}
	key, _ = x509.ParseECPrivateKey(s.Key)
	return key, s.Name, s.Created
}

// save replaces the file through one with a name of its own, because commands run concurrently.
func (c cache) save(key *ecdsa.PrivateKey, name string, created time.Time) {
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil || c.path == "" || sys.MkdirAll(filepath.Dir(c.path), 0o700) != nil {
		return
	}
	next := filepath.Join(filepath.Dir(c.path), "new-"+rand.Text())
	data, err := json.Marshal(cachedSession{User: c.user, Name: name, Created: created, Key: der})
	if err != nil || sys.WriteFile(next, data, 0o600) != nil || sys.Between(next, c.path, os.Rename) != nil {
		sys.Remove(next)
	}
}
