package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

type demo struct {
	*shell
	manifests string
	keys      string
	domain    string // the present trust domain
	tokens    *tokenIssuer
	traffic   traffic
}

func (d *demo) showSteps() error {
	for i, step := range []struct {
		title string
		do    func()
	}{
		{"A service account's token is accepted", d.acceptToken},
		{"A token for another audience is refused", d.refuseToken},
		{"Two Envoys get their SVIDs over SDS", d.startProxies},
		{"Envoy gets a renewed SVID", d.renew},
		{"An impostor with a valid SVID fails secure naming", d.refuseImpostor},
		{"A policy denies a call", d.denyCall},
		{"The root rotates", d.rotateRoot},
		{"The trust domain migrates", d.migrate},
		{"A stolen key is revoked", d.revoke},
	} {
		if err := d.show(fmt.Sprintf("%d. %s", i+1, step.title), step.do); err != nil {
			return err
		}
	}
	return nil
}

func (d *demo) acceptToken() {
	d.tokens = newTokenIssuer()
	d.write("jwks.json", d.tokens.keySet())
	d.write("server.yaml", serverConfig+"keys: "+d.keys+"\n")
	d.write("shop.yaml", d.manifests)
	d.run("chancery authority init -c server.yaml")
	d.start("server", "chancery server -c server.yaml")
	d.await(d.file("server.log"), `msg=ready`)
	d.startAgent("web", "web", "chancery", "20s")
	d.startAgent("api", "api", "chancery", "5m")
	d.awaitSVID("web")
	d.awaitSVID("api")
}

// startAgent gives a pod a token for its service account, as the kubelet would, and starts its agent.
func (d *demo) startAgent(pod, account, audience, ttl string) (stop func()) {
	d.write(pod+".token", d.tokens.sign("shop", account, audience))
	d.write(pod+".yaml", fmt.Sprintf(`server: 127.0.0.1:$SERVER
serverRoots: roots.pem
tokenFile: %[1]s.token
socket: %[1]s.sock
identity: spiffe://%[4]s/ns/shop/sa/%[2]s
labels: {app: %[2]s}
svidTTL: %[3]s
metrics: 127.0.0.1:0
`, pod, account, ttl, d.domain))
	return d.start(pod, "chancery agent -c "+pod+".yaml")
}

func (d *demo) awaitSVID(pod string) {
	id := d.await(d.file(pod+".log"), `"identity renewed" spiffe_id=(\S+)`)
	d.saw("%s's agent sent its token, and got an SVID for %s", pod, id)
}

func (d *demo) refuseToken() {
	stop := d.startAgent("misdirected", "web", "vault", "5m")
	defer stop()
	d.saw("the agent: %s", d.await(d.file("misdirected.log"), `refused by the server.*?TOKEN_AUDIENCE`))
	reason := d.await(d.file("server.log"), `TOKEN_AUDIENCE detail=(".*\]")`)
	d.saw("the server: %s", must(strconv.Unquote(reason)))
}

func (d *demo) startProxies() {
	d.serveApplication("127.0.0.1:$APP")
	d.startEnvoy("api", "--inbound 127.0.0.1:$API=$APP/http")
	d.startEnvoy("web", "--outbound $TO_API=shop/api:80 --outbound $TO_PAYMENTS=shop/payments:80")
	d.saw("%s", d.await(d.call("GET", "http://127.0.0.1:$TO_API"), d.greeting()))
	d.traffic.start(d.expand("http://127.0.0.1:$TO_API"))
	d.saw("from now on, web calls api all the time, with a new TLS handshake for each request")
}

func (d *demo) startEnvoy(pod, listeners string) {
	d.run(fmt.Sprintf("chancery proxy bootstrap --socket %[1]s.sock --pod-ip 127.0.0.1 --ready off "+
		"--envoy-admin $ADMIN_%[1]s %[2]s --out %[1]s.json", pod, listeners))
	d.start(pod+"-envoy", "envoy -c "+pod+".json --disable-hot-restart --concurrency 1 --file-flush-interval-msec 100")
	d.await(d.envoy(pod, "/ready"), `LIVE`)
}

// envoy reads a page of a proxy's admin interface.
func (d *demo) envoy(pod, path string) source {
	url := d.expand("http://127.0.0.1:$ADMIN_" + pod + path)
	return func() string { return request("GET", url) }
}

// greeting is the response to an allowed request.
func (d *demo) greeting() string {
	return fmt.Sprintf(`200 OK: spiffe://%[1]s/ns/shop/sa/api greets spiffe://%[1]s/ns/shop/sa/web`, d.domain)
}

// These patterns find the serial numbers of a proxy's SVID and its first root on Envoy's page /certs.
const (
	svidSerial = `(?s)"cert_chain".*?"serial_number": "(\w+)"`
	rootSerial = `(?s)"ca_cert".*?"serial_number": "(\w+)"`
)

func (d *demo) renew() {
	certs := d.call("GET", "http://127.0.0.1:$ADMIN_web/certs")
	first := d.await(certs, svidSerial)
	d.saw("web's Envoy has the SVID with serial %s", first)
	d.saw("web's Envoy has the SVID with serial %s, without a restart", d.awaitChange(certs, svidSerial, first))
	d.saw("each SVID has a new %s key", d.await(d.file("web.log"), `key_type=(\w+)`))
	d.awaitTraffic()
}

func (d *demo) refuseImpostor() {
	d.saw("the address of the Service payments leads to api, whose SVID web has just accepted")
	d.saw("%s", match(d.call("GET", "http://127.0.0.1:$TO_PAYMENTS")(), `^no response`))
	reason := d.await(d.file("web-envoy.log"), `verify_cert_failed:_SAN_matcher.*?/sa/api\]`)
	d.saw("web's Envoy: %s", strings.ReplaceAll(reason, "_", " "))
}

func (d *demo) denyCall() {
	d.saw("the policy in shop.yaml lets cluster.local/ns/shop/sa/web use only GET")
	d.saw("%s", match(d.call("DELETE", "http://127.0.0.1:$TO_API")(), `^403 .*`))
}

func (d *demo) rotateRoot() {
	// Failed handshakes pause a rotation. Agents date them only to the second, so the impostor's must be clearly older.
	time.Sleep(3 * time.Second)
	old := d.await(d.envoy("api", "/certs"), rootSerial)
	d.run("chancery rotate start --root --now -c server.yaml")
	d.saw("%s", match(d.run("chancery rotate status -w -c server.yaml"), `done at .*`))
	for _, pod := range []string{"web", "api"} {
		current := d.awaitChange(d.envoy(pod, "/certs"), rootSerial, old)
		if n := strings.Count(d.run("chancery svid fetch --socket "+pod+".sock"), "\ntrusts "); n != 1 {
			fail("%s's agent serves %d roots, and not only the new one", pod, n)
		}
		d.saw("%s's Envoy trusts the root %.16s instead of %.16s", pod, current, old)
	}
	d.awaitTraffic()
}

func (d *demo) migrate() {
	d.domain = "shop.example"
	d.run("chancery trust migrate start --to " + d.domain + " --now -c server.yaml")
	d.saw("%s", match(d.run("chancery trust migrate status -w -c server.yaml"), `done at .*`))
	d.saw("%s", match(d.call("GET", "http://127.0.0.1:$TO_API")(), d.greeting()))
	d.denyCall()
	d.awaitTraffic()
}

func (d *demo) revoke() {
	d.startAgent("web-2", "web", "chancery", "5m")
	d.awaitSVID("web-2")
	d.start("web-2-files", "chancery svid watch --socket web-2.sock --write files")
	var stolen tls.Certificate
	d.until(func() (err error) {
		stolen, err = tls.LoadX509KeyPair(d.path("files/svid.pem"), d.path("files/svid_key.pem"))
		return err
	})
	d.saw("a second pod of web keeps its key in a file; a thief copies it, and calls api directly")
	d.saw("%s", match(d.call("GET", "https://127.0.0.1:$API", stolen)(), d.greeting()))
	d.run(fmt.Sprintf("chancery revoke %x --reason keyCompromise -c server.yaml", stolen.Leaf.SerialNumber))
	d.saw("%s", d.await(d.call("GET", "https://127.0.0.1:$API", stolen), `^no response.*revoked certificate`))
	d.awaitTraffic()
}

// awaitTraffic waits for ten more requests, and checks that web's Envoy has made a handshake for each one so far.
func (d *demo) awaitTraffic() {
	want := d.traffic.succeeded.Load() + 10
	d.until(func() error { return d.traffic.reached(want) })
	stats := d.envoy("web", "/stats?filter=api.*ssl.handshake")()
	if handshakes := must(strconv.ParseInt(match(stats, `handshake: (\d+)`), 10, 64)); handshakes < want {
		fail("%d requests used only %d handshakes", want, handshakes)
	}
}

func (d *demo) keepRunning() {
	d.start("ui", "chancery ui --no-browser -c server.yaml")
	d.saw("this link opens the console once: %s", d.await(d.file("ui.log"), `http://\S+`))
	d.saw("in another shell, try: %s rotate start --issuer --now -c %s", d.programs["chancery"], d.path("server.yaml"))
	<-d.ctx.Done()
	if cause := context.Cause(d.ctx); !errors.Is(cause, context.Canceled) {
		check(cause)
	}
}
