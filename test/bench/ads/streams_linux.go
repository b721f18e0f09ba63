package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/bench/internal/statistics"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	previousRelease = "released-70f804cba/chancery"

	pausedStreams = 40
	slowDownloads = 1000
	transferBytes = 64 << 20
)

// portNames are those of the Services, which lead to servicePort and the ports after it.
var portNames = []string{"http", "tcp", "undeclared"}

// build is a binary of Chancery with a running server and agent.
type build struct{ name, binary, socket string }

// measureStreams compares two sidecars of this build with two of the previous release.
func measureStreams(ctx context.Context, dir string) {
	if os.Geteuid() != 0 {
		fmt.Println("streams: skipped, because network namespaces need root")
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Minute)
	defer cancel()
	tools := cmp.Or(os.Getenv("CHANCERY_TOOLS"), parts.Must(filepath.Abs(".tools")))
	builds := [2]build{
		{name: "this build", binary: parts.Must(parts.Binary(ctx, dir))},
		{name: "the previous release", binary: filepath.Join(tools, previousRelease)},
	}
	for i, b := range builds {
		services := ""
		for n, port := range portNames {
			service := fmt.Sprintf(serviceYAML, namespace, "to-"+port, ip(240, n+1), serverIP, account)
			services += strings.NewReplacer("name: http", "name: "+port,
				fmt.Sprint(servicePort), fmt.Sprint(servicePort+n)).Replace(service)
		}
		_, socket, stop := startMeshOf(ctx, b.binary, dir, services)
		defer stop()
		builds[i].socket = socket
	}
	start := func(b build) *pair { return startPair(ctx, b.binary, filepath.Join(tools, "envoy"), b.socket) }

	fmt.Printf("private memory of the client's and the server's proxy with %d paused streams (target 256 MiB)\n",
		pausedStreams)
	for _, t := range []transfer{{http2: true}, {http2: true, upload: true}, {}} {
		for _, b := range builds {
			p := start(b)
			memory := t.pause(ctx, p, pausedStreams)
			fmt.Printf("  %s, %s: %.0f and %.0f MiB\n", t, b.name, memory[0], memory[1])
			p.stop()
		}
	}

	fmt.Printf("the same with %d downloads that nobody reads, and with their sockets' data (limit 512 MiB)\n", slowDownloads)
	for port := range portNames {
		p := start(builds[0]) // the previous release takes several gigabytes
		t := transfer{port: port}
		memory := t.pause(ctx, p, slowDownloads)
		fmt.Printf("  %s: %.0f and %.0f MiB, with sockets %.0f and %.0f MiB\n", t, memory[0], memory[1], memory[2], memory[3])
		p.stop()
	}

	fmt.Println("one transfer in MiB/s, by this build and the previous release (target: a ratio of 1)")
	for _, roundTrip := range []time.Duration{0, 2 * time.Millisecond, 20 * time.Millisecond} {
		var pairs [2]*pair
		removes := [2]func(){func() {}, func() {}}
		for i, b := range builds {
			if pairs[i] = start(b); roundTrip > 0 {
				removes[i] = pairs[i].delay(ctx, roundTrip)
			}
		}
		for _, t := range []transfer{{http2: true}, {http2: true, upload: true}, {}, {upload: true}, {port: 1}, {port: 2}} {
			t.compare(ctx, pairs, roundTrip)
		}
		for i, p := range pairs {
			p.stop()
			removes[i]()
		}
	}
}

// transfer is a kind of large request or response.
type transfer struct {
	http2, upload bool
	port          int // an index of portNames
}

func (t transfer) String() string {
	return map[bool]string{true: "HTTP/2", false: "HTTP/1.1"}[t.http2] +
		map[bool]string{true: " upload", false: " download"}[t.upload] + ", " + portNames[t.port] + " port"
}

func (t transfer) client(p *pair) *http.Client {
	transport := &http.Transport{
		Protocols: new(http.Protocols),
		DialContext: func(_ context.Context, network, address string) (c net.Conn, err error) {
			within(p.pods[0], func() { c, err = net.Dial(network, address) })
			return c, err
		},
	}
	transport.Protocols.SetHTTP1(!t.http2)
	transport.Protocols.SetUnencryptedHTTP2(t.http2)
	return &http.Client{Transport: transport}
}

func (t transfer) call(ctx context.Context, c *http.Client, path string, body io.Reader) (*http.Response, error) {
	return c.Do(parts.Must(http.NewRequestWithContext(ctx, http.MethodPost, "http://"+ip(240, t.port+1)+path, body)))
}

// pause opens streams that nobody reads, one after another, and returns the proxies' memory once it stops growing.
// The last two values include the data in their sockets.
func (t transfer) pause(ctx context.Context, p *pair, streams int) (memory [4]float64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c := t.client(p)
	for range streams {
		if t.upload {
			go t.call(ctx, c, "/stall", zeros{})
		} else {
			go t.call(ctx, c, fmt.Sprint("/download?bytes=", 1<<30), nil)
		}
		time.Sleep(20 * time.Millisecond)
	}
	for quiet := 0; quiet < 10; quiet++ { // the application's own buffers fill first
		time.Sleep(time.Second)
		for i, envoy := range p.envoys {
			now := parts.Must(parts.ReadMemory(envoy.PID())).Private / mebibyte
			if now > memory[i]+1 {
				quiet = 0
			}
			memory[i] = max(memory[i], now)
			memory[2+i] = max(memory[2+i], now+socketData(envoy.PID()))
		}
	}
	return memory
}

// socketData returns the MiB that a proxy's IPv4 sockets have yet to send or to hand over.
func socketData(pid int) (sum float64) {
	for line := range strings.Lines(string(parts.Must(os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", pid))))) {
		const queues, uid = 4, 7
		var send, receive int
		if f := strings.Fields(line); f[uid] == fmt.Sprint(capture.ProxyUID) {
			parts.Must(fmt.Sscanf(f[queues], "%x:%x", &send, &receive))
		}
		sum += float64(send+receive) / (1 << 20)
	}
	return sum
}

// compare prints the median speeds of alternating rounds, and the median of the rounds' ratios.
func (t transfer) compare(ctx context.Context, pairs [2]*pair, roundTrip time.Duration) {
	var speeds [2][]float64
	var ratios []float64
	var cpu [2]time.Duration
	for round := range *transfers {
		for turn := range pairs {
			i := (round + turn) % len(pairs)
			before := pairs[i].cpuTime()
			speed, err := t.speed(ctx, pairs[i])
			parts.Check(err)
			speeds[i] = append(speeds[i], speed)
			cpu[i] += pairs[i].cpuTime() - before
		}
		ratios = append(ratios, speeds[0][round]/speeds[1][round])
	}
	fmt.Printf("  %s, %v added to a round trip: %.0f and %.0f, %.2f x; the proxies' CPU time %.2f x\n", t, roundTrip,
		statistics.Median(speeds[0]), statistics.Median(speeds[1]), statistics.Median(ratios),
		cpu[0].Seconds()/cpu[1].Seconds())
}

func (p *pair) cpuTime() time.Duration {
	return parts.Must(parts.CPUTime(p.envoys[0].PID())) + parts.Must(parts.CPUTime(p.envoys[1].PID()))
}

func (t transfer) speed(ctx context.Context, p *pair) (float64, error) {
	c := t.client(p)
	defer c.CloseIdleConnections()
	path := fmt.Sprint("/download?bytes=", transferBytes)
	want := int64(transferBytes)
	var body io.Reader
	if t.upload {
		path = "/upload"
		want = 0
		body = io.LimitReader(zeros{}, transferBytes)
	}
	began := time.Now()
	r, err := t.call(ctx, c, path, body)
	if err != nil {
		return 0, err
	}
	defer r.Body.Close()
	n, err := io.Copy(io.Discard, r.Body)
	if err == nil && (n != want || r.StatusCode != http.StatusOK) {
		err = fmt.Errorf("%s, with %d bytes", r.Status, n)
	}
	return (transferBytes >> 20) / time.Since(began).Seconds(), err
}
