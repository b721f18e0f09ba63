package policy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/jwt/fetch"
)

const maxKeyIssuers = 100

// Keys holds --jwks, which supplies the keys that a server would fetch.
type Keys struct{ given []string }

// Add adds the flag to a command.
func (k *Keys) Add(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&k.given, "jwks", nil,
		"JSON Web Key Set of an issuer whose keys a server would fetch, as ISSUER=FILE (repeatable)")
}

// load loads valid policies, and puts the keys into them.
func (k *Keys) load(ctx context.Context, source *SourceFlags) (*Input, error) {
	in, err := source.loadValid(ctx)
	if err != nil {
		return nil, err
	}
	files := map[string]string{}
	for _, one := range k.given {
		at := strings.LastIndex(one, "=") // an issuer is a URL, which may have one
		if at < 1 || at == len(one)-1 {
			return nil, fmt.Errorf("--jwks %q should be ISSUER=FILE, such as https://accounts.example=keys.json", one)
		}
		issuer := one[:at]
		file := one[at+1:]
		if before, twice := files[issuer]; twice {
			return nil, fmt.Errorf("--jwks: the keys of %q are given twice, in %s and %s; put them in one key set",
				issuer, before, file)
		}
		files[issuer] = file
	}
	return in, cli.Prefix("--jwks", in.policies.setKeys(files))
}

// setKeys loads key set files, by issuer, into the rules whose keys a server would fetch.
func (set *policyObjects) setKeys(files map[string]string) error {
	if len(files) > maxKeyIssuers {
		return fmt.Errorf("there are %d issuers; at most %d are allowed", len(files), maxKeyIssuers)
	}
	for _, issuer := range slices.Sorted(maps.Keys(files)) {
		keys, err := readKeys(files[issuer])
		if err != nil {
			return fmt.Errorf("%q: %w", issuer, err)
		}
		if err := set.give(issuer, keys); err != nil {
			return err
		}
	}
	return nil
}

// readKeys parses a key set as a server does after fetching it.
func readKeys(file string) (string, error) {
	data, err := infile.Read(file, fetch.MaxBody)
	if err != nil {
		return "", err
	}
	if data, err = infile.UTF8(data); err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	keys, err := fetch.Public(data)
	if err != nil {
		return "", fmt.Errorf("%s %w", file, err)
	}
	return keys, nil
}

// give sets the keys of an issuer's rules that have none. It is an error if there is no such rule.
func (set *policyObjects) give(issuer, keys string) error {
	var given, own bool // a rule got the keys; a rule has inline keys
	var known []string  // the other issuers that need fetched keys, for the error
	var objects []*policy.Object
	for _, list := range [][]policy.Object{set.objects, set.inherited} {
		for i := range list {
			objects = append(objects, &list[i])
		}
	}
	for _, o := range objects {
		if o.Request == nil {
			continue
		}
		copied := *o.Request
		copied.Rules = slices.Clone(copied.Rules)
		for j := range copied.Rules {
			r := &copied.Rules[j]
			switch {
			case r.Issuer != issuer:
				if r.JWKS == "" && !slices.Contains(known, r.Issuer) {
					known = append(known, r.Issuer)
				}
			case r.JWKS != "":
				own = true
			default:
				r.JWKS = keys
				given = true
			}
		}
		o.Request = &copied
	}
	switch {
	case given:
		return nil
	case own:
		return fmt.Errorf("%q: its RequestAuthentication has inline keys (jwks), which are used instead", issuer)
	case len(known) == 0:
		return fmt.Errorf("%q: no RequestAuthentication needs fetched keys", issuer)
	}
	slices.Sort(known)
	return fmt.Errorf("%q: no RequestAuthentication accepts tokens from that issuer; the issuers with fetched keys "+
		"are %s", issuer, text.List(known, maxNamed))
}

// Keyless adds how to supply the keys to a missing-keys error from assert.Present. how is a format with one verb, for
// the issuer. Other errors are returned unchanged.
func Keyless(err error, how string) error {
	k, ok := errors.AsType[*assert.KeylessError](err)
	if !ok {
		return err
	}
	return fmt.Errorf("%w; supply them with %s", err, fmt.Sprintf(how, k.Issuer))
}
