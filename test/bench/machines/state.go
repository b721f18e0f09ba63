package main

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/chancery-project/chancery/ca/store/postgres/pgtest"
	"github.com/chancery-project/chancery/test/apiserver"
)

// The group may have groupLimit registrations, of which the benchmark creates the last few.
const groupLimit, spare = 400, 5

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
