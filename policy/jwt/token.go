package jwt

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/chancery-project/chancery/policy"
)

// maxToken is how long a token may be. Proxies take headers of 60 KiB in all.
const maxToken = 64 << 10

// token is a parsed JWT that has not been verified.
type token struct {
	signed    string // what the signature is over
	payload   string // as it came, in base64url
	signature []byte

	algorithm, keyID   string
	issuer             string
	audiences          []string
	notBefore, expires uint64 // Unix seconds; 0 if absent
	claims             map[string]any
}

// algorithms are those that Envoy's jwt_authn filter supports.
var algorithms = []string{
	"ES256", "ES384", "ES512", "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "EdDSA",
}

// parse parses a token without verifying it. Empty sections are ignored, as in Envoy.
func parse(text string) (*token, *bad) {
	if len(text) > maxToken {
		return nil, unauthorized("it is longer than " + strconv.Itoa(maxToken) + " bytes")
	}
	sections := strings.FieldsFunc(text, func(r rune) bool { return r == '.' })
	if len(sections) != 3 {
		return nil, unauthorized("it does not have three sections separated by dots")
	}
	t := &token{signed: sections[0] + "." + sections[1], payload: sections[1]}
	header, err := section(sections[0])
	if err != nil {
		return nil, unauthorized("its header is " + err.Error())
	}
	var ok bool
	t.algorithm, ok = header["alg"].(string)
	if !ok {
		return nil, unauthorized("its header has no string alg")
	}
	if !slices.Contains(algorithms, t.algorithm) {
		return nil, unauthorized("its alg is not supported by proxies")
	}
	t.keyID, err = stringOf(header, "kid")
	if err != nil {
		return nil, unauthorized("its header's " + err.Error())
	}
	t.claims, err = section(sections[1])
	if err != nil {
		return nil, unauthorized("its payload is " + err.Error())
	}
	if err := t.standard(); err != nil {
		return nil, unauthorized("its " + err.Error())
	}
	t.signature, err = decode(sections[2])
	if err != nil {
		return nil, unauthorized("its signature is " + err.Error())
	}
	return t, nil
}

// standard reads the registered claims.
func (t *token) standard() error {
	issuer, issErr := stringOf(t.claims, "iss")
	_, subErr := stringOf(t.claims, "sub")
	_, jtiErr := stringOf(t.claims, "jti")
	_, iatErr := seconds(t.claims, "iat")
	notBefore, nbfErr := seconds(t.claims, "nbf")
	expires, expErr := seconds(t.claims, "exp")
	if err := cmp.Or(issErr, subErr, jtiErr, iatErr, nbfErr, expErr); err != nil {
		return err
	}
	t.issuer = issuer
	t.notBefore = notBefore
	t.expires = expires
	switch aud := t.claims["aud"].(type) {
	case string:
		t.audiences = []string{aud}
	case []any:
		for _, a := range aud {
			s, ok := a.(string)
			if !ok {
				return errors.New("aud is a list with a non-string entry")
			}
			t.audiences = append(t.audiences, s)
		}
	default:
		if _, there := t.claims["aud"]; there {
			return errors.New("aud is neither a string nor a list")
		}
	}
	return nil
}

// section reads a section that is a JSON object.
func section(text string) (map[string]any, error) {
	data, err := decode(text)
	if err != nil {
		return nil, err
	}
	if !utf8.Valid(data) {
		return nil, errors.New("not UTF-8")
	}
	d := json.NewDecoder(bytes.NewReader(data))
	var object map[string]any
	if err := d.Decode(&object); err != nil || object == nil {
		return nil, errors.New("not a JSON object") // what the decoder says could quote the token
	}
	if _, err := d.Token(); err != io.EOF {
		return nil, errors.New("a JSON object with trailing data")
	}
	return object, nil
}

// stringOf returns a string member of an object, or "" if it is absent.
func stringOf(object map[string]any, name string) (string, error) {
	v, there := object[name]
	s, ok := v.(string)
	if there && !ok {
		return "", errors.New(name + " is not a string")
	}
	return s, nil
}

// seconds returns a time member of an object in whole Unix seconds, or 0 if it is absent.
func seconds(object map[string]any, name string) (uint64, error) {
	v, there := object[name]
	if !there {
		return 0, nil
	}
	n, ok := v.(float64)
	switch {
	case !ok:
		return 0, errors.New(name + " is not a number")
	case n < 0 || n >= math.MaxUint64:
		return 0, errors.New(name + " is not a valid time")
	}
	return uint64(n), nil
}

// decode decodes base64url as Envoy does: white space is ignored, and correct padding is allowed.
func decode(s string) ([]byte, error) {
	const space = " \t\n\v\f\r"
	if strings.ContainsAny(s, space) {
		s = strings.Map(func(r rune) rune {
			if strings.ContainsRune(space, r) {
				return -1
			}
			return r
		}, s)
	}
	encoding := base64.RawURLEncoding
	if strings.HasSuffix(s, "=") {
		encoding = base64.URLEncoding
	}
	data, err := encoding.DecodeString(s)
	if err != nil {
		return nil, errors.New("not base64url")
	}
	return data, nil
}

// claimText returns the claim at a dotted path as a header value, or "" if there is none. An object or a list becomes
// its JSON in base64.
func claimText(claims map[string]any, name string) string {
	switch v := policy.ClaimAt(claims, strings.Split(name, ".")).(type) {
	case string:
		return v
	case bool:
		return strconv.FormatBool(v)
	case float64:
		if v >= 0 && v < math.MaxUint64 && v == math.Trunc(v) {
			return strconv.FormatUint(uint64(v), 10)
		}
		return strconv.FormatFloat(v, 'f', 6, 64)
	case map[string]any, []any:
		data, err := json.Marshal(v)
		if err != nil {
			return ""
		}
		return base64.StdEncoding.EncodeToString(data)
	}
	return ""
}
