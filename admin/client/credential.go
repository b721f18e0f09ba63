package client

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/trust"
)

// credential is a client's SVID, and the roots by which it verifies servers.
type credential struct {
	id      trust.ID
	chain   []*x509.Certificate
	key     crypto.Signer
	rootsOf func(trust.Domain) []*x509.Certificate
}

// source supplies the current credential.
type source interface {
	load(context.Context) (*credential, error)
	close()
	fmt.Stringer
}

// openSource selects the source of the credential: the options, then single files, then the Workload API.
func openSource(o Options) (source, error) {
	source := o.Credentials
	if strings.HasPrefix(source, "unix:") {
		return openAgent(source)
	}
	if info, err := os.Stat(source); err == nil && info.Mode()&fs.ModeSocket != 0 {
		abs, err := filepath.Abs(source)
		if err != nil {
			return nil, err
		}
		return openAgent("unix://" + abs)
	}
	single := files{cert: os.Getenv(EnvCert), key: os.Getenv(EnvKey), bundle: os.Getenv(EnvBundle)}
	agent, _ := workloadapi.GetDefaultAddress()
	switch {
	case source != "":
		in := Directory(source).files()
		f := files{cmp.Or(single.cert, in.cert), cmp.Or(single.key, in.key), cmp.Or(single.bundle, in.bundle), ""}
		if f.cert == in.cert && f.bundle == in.bundle && Directory(source).managed() {
			f.managed = Directory(source)
		}
		return f, nil
	case single.cert != "" && single.key != "" && single.bundle != "":
		return single, nil
	case single != files{}:
		return nil, fmt.Errorf("set all of %s, %s and %s, or name a directory with the other files in %s",
			EnvCert, EnvKey, EnvBundle, EnvCredentials)
	case agent != "":
		return openAgent(agent)
	}
	return nil, errors.New("a tls:// address needs a client certificate: set --admin-credentials or " + EnvCredentials +
		" to a directory written by `chancery admin-cert create`, or " + workloadapi.SocketEnv + " to an agent's socket")
}
