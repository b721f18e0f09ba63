package main

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	group = "fleet"
	// The group may have groupLimit registrations, of which the benchmark creates the last few.
	groupLimit, spare = 400, 5
)

func machineName(i int) string { return fmt.Sprintf("vm-%06d", i) }

// startStore starts a store. state returns the config of an empty state in it.
func startStore(dir string) (state func(name string) string, stop func(), err error) {
	switch *storeKind {
	case "sqlite":
		return func(string) string { return "sqlite: state.db" }, func() {}, nil
	case "postgres":
		db, err := pgtest.Launch()
		if err != nil {
			return nil, nil, err
		}
		return func(name string) string {
			return fmt.Sprintf("postgres: {url: %q, schema: %s}, %s", db.URL("postgres", pgtest.Admin), name, shared)
		}, db.Remove, nil
	case "kubernetes":
		tools := os.Getenv("CHANCERY_TOOLS")
		api, err := apiserver.Launch(apiserver.Config{
			APIServer: filepath.Join(tools, "kube-apiserver"), Etcd: filepath.Join(tools, "etcd"), Dir: dir,
		})
		if err != nil {
			return nil, nil, err
		}
		return func(name string) string {
			return fmt.Sprintf("kubernetes: {namespace: kube-system, name: %s, kubeconfig: %q}, %s",
				name, api.AdminKubeconfig, shared)
		}, api.Stop, nil
	}
	return nil, nil, fmt.Errorf("unknown store %q", *storeKind)
}

const shared = "replica: a, dir: ., sealingKey: state.key"

// seed creates a CA with n machines, and returns the key of those that connect.
func seed(ctx context.Context, binary, config string, n int) (ed25519.PrivateKey, error) {
	if err := parts.MakeAuthority(ctx, binary, config); err != nil {
		return nil, err
	}
	settings, err := server.Load(config)
	if err != nil {
		return nil, err
	}
	st, err := settings.OpenState(ctx)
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
	for i := range n {
		m := &document.Machine{
			UID: "connected", Key: public, Path: "/machine/" + machineName(i), Group: group, Method: rows.MethodJoinToken,
			Subject: rand.Text()[:12], Enrolled: time.Now().UTC().Truncate(time.Second),
		}
		if i >= *agents {
			m.UID = rand.Text()[:16]
			m.Key = make([]byte, ed25519.PublicKeySize)
			rand.Read(m.Key)
		}
		next.Machines[machineName(i)] = m
		register(machineName(i), "")
	}
	for range groupLimit - spare {
		register("", group)
	}
	if next, err = rows.Stage(ctx, st.Store, next, st.Document); err != nil {
		return nil, err
	}
	data, err := next.Encode(st.Sealer)
	if err != nil {
		return nil, err
	}
	return key, st.Store.Replace(ctx, st.Document.Version, next.Version, data)
}
