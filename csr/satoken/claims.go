package satoken

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4/json" // unlike encoding/json, it is case-sensitive and rejects duplicate keys
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
)

// wireClaims holds the claims of a service-account token that this package uses.
type wireClaims struct {
	Issuer     string      `json:"iss"`
	Subject    string      `json:"sub"`
	Audience   audience    `json:"aud"`
	ID         string      `json:"jti"`
	Expires    *float64    `json:"exp"`
	NotBefore  *float64    `json:"nbf"`
	IssuedAt   *float64    `json:"iat"`
	Kubernetes *kubeClaims `json:"kubernetes.io"`
}

type kubeClaims struct {
	Namespace      string  `json:"namespace"`
	ServiceAccount objRef  `json:"serviceaccount"`
	Pod            *objRef `json:"pod"`
	Node           *objRef `json:"node"`
}

type objRef struct {
	Name string `json:"name"`
	UID  string `json:"uid"`
}

// audience is the aud claim: a string or an array of strings (RFC 7519 section 4.1.3).
type audience []string

// UnmarshalJSON accepts both forms.
func (a *audience) UnmarshalJSON(b []byte) error {
	if len(b) > 0 && b[0] == '"' {
		*a = []string{""}
		return json.Unmarshal(b, &(*a)[0])
	}
	return json.Unmarshal(b, (*[]string)(a))
}

// readClaims parses a payload, and checks the issuer and the claims' syntax. The audience and the times are left to
// checkAudienceAndTimes, which runs on every call.
func (v *Verifier) readClaims(payload []byte) (*verifiedToken, error) {
	malformed := func(format string, args ...any) error {
		return refuse(csr.ReasonTokenMalformed, "invalid token claims: "+format, args...)
	}
	var w wireClaims
	if err := json.Unmarshal(payload, &w); err != nil {
		return nil, malformed("not a JSON object with the expected types")
	}
	t := &verifiedToken{audiences: w.Audience, unlisted: !slices.Contains(v.issuers, w.Issuer)}
	if t.unlisted && !v.mayReview(w.Issuer) {
		return nil, v.wrongIssuer(w.Issuer)
	}
	var err error
	t.expires, t.notBefore, err = w.times()
	if err != nil {
		return nil, malformed("%v", err)
	}
	t.caller, err = w.caller()
	if err != nil {
		return nil, malformed("%v", err)
	}
	return t, nil
}

func (w *wireClaims) times() (expires, notBefore time.Time, err error) {
	if w.Expires == nil {
		return expires, notBefore, errors.New("exp is missing")
	}
	if expires, err = date("exp", *w.Expires); err != nil {
		return expires, notBefore, err
	}
	for name, t := range map[string]*float64{"nbf": w.NotBefore, "iat": w.IssuedAt} {
		if t == nil {
			continue
		}
		d, err := date(name, *t)
		if err != nil {
			return expires, notBefore, err
		}
		notBefore = clock.Later(notBefore, d)
	}
	return expires, notBefore, nil
}

// date reads a NumericDate (RFC 7519 section 2) within the years 1970 to 9999.
func date(name string, f float64) (time.Time, error) {
	if !(f >= 0 && f <= 253402300799) {
		return time.Time{}, fmt.Errorf("%s is out of range", name)
	}
	return time.Unix(int64(math.Floor(f)), 0), nil
}

// caller returns the service account in the subject. The Kubernetes claims must agree with it if they are present.
// Issuers that only imitate Kubernetes may omit them; such a token is not bound to a pod.
func (w *wireClaims) caller() (csr.Caller, error) {
	var c csr.Caller
	ns, sa, err := ParseUser(w.Subject)
	if err != nil {
		return c, fmt.Errorf("sub: %w", err)
	}
	k := w.Kubernetes
	if k == nil {
		k = new(kubeClaims)
	}
	contradicts := func(claim, subject string) bool { return claim != "" && claim != subject }
	if contradicts(k.Namespace, ns) || contradicts(k.ServiceAccount.Name, sa) {
		return c, errors.New("sub and kubernetes.io name different service accounts")
	}
	c.Namespace = ns
	c.ServiceAccount = sa
	c.ServiceAccountUID = k.ServiceAccount.UID
	if k.Pod != nil {
		c.PodName = k.Pod.Name
		c.PodUID = k.Pod.UID
		if err := CheckPod(k.Pod.Name, k.Pod.UID); err != nil {
			return c, fmt.Errorf("kubernetes.io pod: %w", err)
		}
	}
	if k.Node != nil {
		c.Node = k.Node.Name
		if len(validation.IsDNS1123Subdomain(c.Node)) > 0 {
			return c, errors.New("kubernetes.io node: name is not a DNS-1123 subdomain")
		}
	}
	if w.ID != "" {
		c.CredentialID = "JTI=" + w.ID // the format of the API server's audit log
		if len(w.ID) > 256 || !printable(w.ID) {
			return c, errors.New("jti must be at most 256 printable characters")
		}
	}
	return c, nil
}

// ParseUser parses and validates a user name of the form system:serviceaccount:NAMESPACE:NAME.
func ParseUser(s string) (namespace, account string, err error) {
	rest, ok := strings.CutPrefix(s, "system:serviceaccount:")
	namespace, account, ok2 := strings.Cut(rest, ":")
	if !ok || !ok2 {
		return "", "", fmt.Errorf("%.80q is not a service account; expected system:serviceaccount:NAMESPACE:NAME", s)
	}
	return namespace, account, CheckAccount(namespace, account)
}

// CheckAccount checks the names of a namespace and a service account as the API server does.
func CheckAccount(namespace, account string) error {
	if len(validation.IsDNS1123Label(namespace)) > 0 {
		return fmt.Errorf("namespace %.80q is not a DNS-1123 label", namespace)
	}
	if len(validation.IsDNS1123Subdomain(account)) > 0 {
		return fmt.Errorf("service account %.80q is not a DNS-1123 subdomain", account)
	}
	return nil
}

// CheckPod validates the pod name and UID from a token or a TokenReview.
func CheckPod(name, uid string) error {
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		return errors.New("name is not a DNS-1123 subdomain")
	}
	if uid == "" || len(uid) > 128 || !printable(uid) {
		return errors.New("uid must be 1 to 128 printable characters")
	}
	return nil
}

// printable reports whether s has only visible ASCII characters, so that it can be logged without escaping.
func printable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}
