package authority

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// CheckRotatable returns an error, with the alternative, if this server cannot create a new root or issuer. plugged is
// the directory of plugged-in files, if any.
func CheckRotatable(
	d *document.Document, td trust.Domain, kind document.AuthorityKind, plugged string, parented bool,
) error {
	root, err := d.Active(td, document.KindRoot)
	switch {
	case err != nil:
		return err
	case plugged != "" && kind == document.KindRoot:
		return fmt.Errorf("the issuer is plugged in from %s; rotate its root by changing the files there: %s",
			plugged, SwapSteps)
	case plugged != "":
		return fmt.Errorf(
			"the issuer is plugged in from %s: put the next issuer, under the same root, there; it is used once "+
				"every server and its agents have its CRL", plugged)
	case root.HasKey():
		return nil
	case kind == document.KindRoot:
		return errors.New(
			"the root key is held externally, so this server cannot create the next root. Only plugged-in files " +
				"(`issuer` in the config) can replace it, and they must begin with an issuer and its key under the " +
				"current root, such as those from `chancery authority ceremony`: the server does not start with an " +
				"issuer under another root. docs/rotation.md has the steps")
	case parented:
		return errors.New(
			"the issuer is renewed automatically by a parent CA (`parent` in the config); there is nothing to " +
				"rotate here")
	}
	return ErrOffline
}

// CheckMigratable returns an error, with the alternative, if this server cannot migrate to a trust domain. Each domain
// needs its own root with a local key, and downstream CAs pin one root of one domain.
func CheckMigratable(d *document.Document, td, to trust.Domain, plugged string, parented bool, now time.Time) error {
	root, err := d.Active(td, document.KindRoot)
	switch {
	case err != nil:
		return err
	case plugged != "":
		return fmt.Errorf(
			"the issuer is plugged in from %s: the new trust domain needs its own root and issuer, which this "+
				"server creates only if it manages its own root (no `issuer` in the config). Instead, set up another "+
				"authority for the new trust domain, federate the two, and move the workloads", plugged)
	case parented:
		return errors.New(
			"the issuer is renewed by a parent CA (`parent` in the config), which signs for one trust domain: set " +
				"up another authority for the new trust domain, federate the two, and move the workloads")
	case !root.HasKey():
		return errors.New(
			"the root key is held externally, so this server cannot create a root for the new trust domain: set " +
				"up another authority for the new trust domain, federate the two, and move the workloads")
	}
	if err := ca.CheckDomain(to); err != nil {
		return err
	}
	var names []string
	for _, x := range document.DownstreamUnder(d.State(td).Below, root.ID, now) {
		names = append(names, fmt.Sprintf("%s until %s", x.To, text.Time(x.Until)))
	}
	if len(names) > 0 {
		return fmt.Errorf(
			"downstream CAs have issuers under this root, pin it, and sign for one trust domain: %s. Remove them "+
				"from `issuers` in the config and wait until those issuers have expired",
			strings.Join(names, ", "))
	}
	return nil
}
