// Package inventory writes many machines and registrations into a new CA's state, without enrolling them.
package inventory

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/bench/parts"
)

// Group has all machines.
const Group = "fleet"

// MachineName returns the name of the i-th machine.
func MachineName(i int) string { return fmt.Sprintf("vm-%06d", i) }

// Fleet describes the machines. The i-th has a registration for /service/i.
type Fleet struct {
	Machines           int
	Connected          int // so many of the first machines share one key, and have the UID "connected"
	GroupRegistrations int // their paths continue those of the machines' registrations
}

// Seed creates the CA of a config with these machines, and returns the key of those that connect.
func (f Fleet) Seed(ctx context.Context, binary, config string) (ed25519.PrivateKey, error) {
	if err := parts.MakeAuthority(ctx, binary, config); err != nil {
		return nil, err
	}
	settings, err := server.Load(config, extensions.Server())
	if err != nil {
		return nil, err
	}
	st, err := settings.Storage.OpenState(ctx)
	if err != nil {
		return nil, err
	}
	defer st.Store.Close()
	next, err := st.Document.Next(st.Data)
	if err != nil {
		return nil, err
	}
	public, key, _ := ed25519.GenerateKey(nil)
	next.Machines = map[string]*document.Machine{}
	next.Registrations = map[string]*document.Registration{}
	register := func(machine, group string) {
		next.Registrations[strings.ToLower(rand.Text()[:20])] = &document.Registration{
			Path: fmt.Sprint("/service/", len(next.Registrations)), Machine: machine, Group: group,
			Selectors: []string{"unit:web.service"}, Created: time.Now().UTC(),
		}
	}
	for i := range f.Machines {
		m := &document.Machine{
			UID: "connected", Key: public, Path: "/machine/" + MachineName(i), Group: Group,
			Method: rows.MethodJoinToken, Subject: rand.Text()[:12], Enrolled: time.Now().UTC().Truncate(time.Second),
		}
		if i >= f.Connected {
			m.UID = rand.Text()[:16]
			m.Key = make([]byte, ed25519.PublicKeySize)
			rand.Read(m.Key)
		}
		next.Machines[MachineName(i)] = m
		register(MachineName(i), "")
	}
	for range f.GroupRegistrations {
		register("", Group)
	}
	next, err = rows.Stage(ctx, st.Store, next, st.Document)
	if err != nil {
		return nil, err
	}
	data, err := next.Encode(st.Sealer)
	if err != nil {
		return nil, err
	}
	return key, st.Store.Replace(ctx, st.Document.Version, next.Version, data)
}
