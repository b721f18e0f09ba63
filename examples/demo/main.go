// Demo shows Chancery's main job on one machine, without root or a cluster. Start it with `make demo`.
//
// It runs a server, and an agent and an Envoy for each of the workloads web and api. Requests flow from web to api
// while certificates, the root and the trust domain change. The demo itself plays Kubernetes' token issuer, both
// applications and a thief. Read steps.go first.
package main

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

var (
	//go:embed server.yaml
	serverConfig string
	//go:embed shop.yaml
	shopManifests string
)

type options struct {
	chancery, envoy string // the programs
	manifests       string
	keys            string // the group `keys` of the server's config; may be empty
	keep            bool
}

func main() {
	o := options{manifests: shopManifests}
	flag.StringVar(&o.chancery, "chancery", "chancery", "Chancery's binary")
	flag.StringVar(&o.envoy, "envoy", "envoy", "Envoy's binary")
	flag.StringVar(&o.keys, "keys", "", "the group keys of the server's config, such as '{svidType: p384}'")
	flag.BoolVar(&o.keep, "keep", false, "keep everything running after the last step, with the web console")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	if err := run(ctx, o, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

// run shows all steps. If one goes wrong, it leaves the directory with the logs.
func run(ctx context.Context, o options, out io.Writer) error {
	sh, err := newShell(ctx, out, map[string]string{"chancery": o.chancery, "envoy": o.envoy})
	if err != nil {
		return err
	}
	d := &demo{shell: sh, manifests: o.manifests, keys: cmp.Or(o.keys, "{}"), domain: "cluster.local"}
	err = d.showSteps()
	if err == nil && o.keep {
		err = d.show("Everything keeps running until you press Ctrl-C", d.keepRunning)
	}
	err = errors.Join(err, d.traffic.finish(out))
	sh.close()
	if errors.Is(err, context.Canceled) {
		return errors.Join(errors.New("interrupted"), os.RemoveAll(sh.dir))
	} else if err != nil {
		return fmt.Errorf("%w\nThe configs and logs are in %s", err, sh.dir)
	}
	return os.RemoveAll(sh.dir)
}
