package fleet

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"time"

	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

// This file has the two tokens of a cluster that an admin adds.
//
// The join token is a secret with which the cluster registers one key at the parent: its credential. The credential is
// the cluster's bundle key at first, and a new key once the parent has refused that one. All the cluster's replicas
// have the credential, and a restore keeps it.
//
// The signed token authenticates each call. It is short-lived, and has the form chdownstream1.CLAIMS.SIGNATURE, with
// both parts in base64url.

const (
	// joinTokenPrefix lets people and secret scanners recognize a join token.
	joinTokenPrefix = "chcluster1_"
	signedPrefix    = "chdownstream1"
	maxSigned       = 2 << 10 // the longest signed token, in bytes
	// maxSkew is how far the time of a signed token may be from the parent's.
	maxSkew = 5 * time.Minute
)

var (
	joinTokenForm = regexp.MustCompile("^" + joinTokenPrefix + "[A-Z2-7]{26,64}$")
	nameForm      = regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?$`)
)

// CheckName validates the name of a cluster that joins.
func CheckName(name string) error {
	if !nameForm.MatchString(name) {
		return fmt.Errorf("%.80q is not a valid cluster name: use up to 63 lowercase letters, digits, hyphens and dots",
			name)
	}
	return nil
}

// claims are the content of a signed token.
type claims struct {
	Cluster string `json:"cluster"`
	Parent  string `json:"parent"`         // the parent's CA pin, so that no other parent accepts the token
	Key     []byte `json:"key"`            // the public key that signs the token
	Time    int64  `json:"time"`           // when it was signed, in Unix seconds
	Join    string `json:"join,omitempty"` // the join token, if the cluster has one
}

// sign returns the signed token with these claims.
func (c claims) sign(by *trust.BundleSigner) string {
	c.Key = by.Public()
	payload, _ := json.Marshal(c) // cannot fail
	encode := base64.RawURLEncoding.EncodeToString
	return signedPrefix + "." + encode(payload) + "." + encode(by.SignDownstreamClaims(payload))
}

// parseSigned returns the claims of a token that the key in them has signed.
func parseSigned(token string) (c claims, _ error) {
	malformed := errors.New("not the token of a downstream server")
	parts := strings.SplitN(token, ".", 3)
	if len(token) > maxSigned || len(parts) != 3 || parts[0] != signedPrefix {
		return c, malformed
	}
	payload, errPayload := base64.RawURLEncoding.DecodeString(parts[1])
	signature, errSignature := base64.RawURLEncoding.DecodeString(parts[2])
	if errPayload != nil || errSignature != nil || json.Unmarshal(payload, &c) != nil || CheckName(c.Cluster) != nil {
		return c, malformed
	}
	return c, trust.VerifyDownstreamClaims(payload, signature, c.Key)
}

// SignedTokens returns the source of a cluster's signed tokens. pin returns the pin of the parent's present key.
//
// The source reads joinTokenFile on each call. That file is needed only until the cluster has joined, so it may be
// missing. Once joined reports true, it may also be unreadable or hold anything. A valid join token is still sent then,
// because an admin may have added the cluster again.
func SignedTokens(
	cluster, joinTokenFile string, pin func() string, joined func() bool, signer func() (*trust.BundleSigner, error),
) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		join, err := client.TokenFile(joinTokenFile)(ctx)
		if err == nil && !joinTokenForm.MatchString(join) {
			join = ""
			err = fmt.Errorf("%s does not hold a join token from `chancery downstream add`: expected only %s "+
				"followed by 26 or more capital letters and digits", joinTokenFile, joinTokenPrefix)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !joined() {
			return "", fmt.Errorf("joinTokenFile: %w", err)
		}
		by, err := signer()
		if err != nil {
			return "", fmt.Errorf("signing a token for the parent: %w", err)
		}
		return claims{Cluster: cluster, Parent: pin(), Time: time.Now().Unix(), Join: join}.sign(by), nil
	}
}
