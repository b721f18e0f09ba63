package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
)

const mib = 1 << 20

type process struct {
	name, metrics string
	pid           int
	peak          atomic.Int64 // of anonymous memory, in MiB, since the last phase
}

var measured []*process

// start runs a child that ends with this process. Its output goes to NAME.log.
func start(name, metrics string, cmd *exec.Cmd) *process {
	log := must(os.OpenFile(name+".log", os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600))
	defer log.Close()
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(cmd.Start())
	p := &process{name: name, metrics: metrics, pid: cmd.Process.Pid}
	measured = append(measured, p)
	go func() {
		cmd.Wait()
		fail("%s ended; see its log with -keep", name)
	}()
	go func() {
		for range time.Tick(50 * time.Millisecond) {
			if p.peak.Store(max(p.peak.Load(), p.anonymous())); p.peak.Load() > *guard {
				fail("%s exceeded %d MiB", name, *guard)
			}
		}
	}()
	return p
}

func (p *process) read(file string) string {
	data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.pid, file))
	return string(data)
}

// field returns the number that follows a name at the start of a line.
func field(text, name string) float64 {
	_, rest, _ := strings.Cut("\n"+text, "\n"+name)
	v, _ := strconv.ParseFloat(append(strings.Fields(rest[:min(len(rest), 60)]), "")[0], 64)
	return v
}

// anonymous is the memory that a container's limit cannot reclaim, in MiB.
func (p *process) anonymous() int64 { return int64(field(p.read("status"), "RssAnon:")) / 1024 }

// runnable reports whether a thread of the process runs or waits for a processor.
func (p *process) runnable() bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", p.pid))
	for _, t := range threads {
		if data, _ := os.ReadFile(t); strings.Contains(string(data), ") R ") {
			return true
		}
	}
	return false
}

func get(url string) string {
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{DisableKeepAlives: true}}
	r, err := client.Get("http://" + url)
	if err != nil {
		return ""
	}
	defer r.Body.Close()
	body, _ := io.ReadAll(r.Body)
	if r.StatusCode != 200 {
		return ""
	}
	return string(body) + "\n"
}

func await(what string, done func() bool) {
	for end := time.Now().Add(*waitTimeout); !done(); time.Sleep(250 * time.Millisecond) {
		if time.Now().After(end) {
			fail("timed out waiting for %s", what)
		}
	}
}

// settle waits until the measured processes have been mostly asleep for a second, or for half a minute.
func settle() {
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); {
		busy := 0
		for range 10 {
			time.Sleep(100 * time.Millisecond)
			for _, p := range measured {
				if p.runnable() {
					busy++
				}
			}
		}
		if busy <= 2*len(measured) && listing.Load() == 0 {
			return
		}
	}
}

// usage is what a process has used so far, and the memory that it cannot free.
type usage struct{ cpu, allocated, live, collections float64 }

func (p *process) usage() usage {
	u := usage{cpu: must(parts.CPUTime(p.pid)).Seconds()}
	if p.metrics != "" {
		page := get(p.metrics + "/metrics")
		u.allocated = field(page, "go_memstats_alloc_bytes_total ")
		u.collections = field(page, "go_gc_duration_seconds_count ")
		u.live = field(page, `chancery_capacity_used{name="memory_bytes"} `)
	}
	return u
}

// phase runs n operations and prints what each process used for them. It returns each one's CPU seconds and peak.
func phase(name string, n int, run func()) (cpu map[string]float64, peak map[string]int64) {
	before := map[*process]usage{}
	cpu = map[string]float64{}
	peak = map[string]int64{}
	for _, p := range measured {
		before[p] = p.usage()
		p.peak.Store(0)
	}
	hook("before-" + name)
	takeRequests()
	began := time.Now()
	api := apiBytes.Load()
	wire := wireBytes.Load()
	run()
	settle()
	per := func(v float64) float64 { return v / float64(n) }
	fmt.Printf("%s n=%d wall=%.0fs watch=%.1fkB/op agents=%.1fkB/op requests=%v\n", name, n,
		time.Since(began).Seconds(), per(float64(apiBytes.Load()-api)/1e3), per(float64(wireBytes.Load()-wire)/1e3),
		takeRequests())
	for _, p := range measured {
		u := p.usage()
		b := before[p]
		cpu[p.name] = u.cpu - b.cpu
		peak[p.name] = p.peak.Load()
		inUse := ""
		if u.live > 0 { // a process without a memory limit does not report it
			inUse = fmt.Sprintf(" in_use=%.0fMiB", u.live/mib)
		}
		fmt.Printf("  %-8s cpu=%.2fs (%.3fms/op) allocated=%.1fkB/op%s anonymous=%dMiB peak=%dMiB collections=%.0f\n",
			p.name, cpu[p.name], per(cpu[p.name]*1e3), per(u.allocated-b.allocated)/1e3, inUse, p.anonymous(),
			peak[p.name], u.collections-b.collections)
	}
	hook("after-" + name)
	return cpu, peak
}

func hook(when string) {
	if *hookCommand != "" {
		cmd := exec.Command(*hookCommand, when)
		cmd.Stdout = os.Stdout
		cmd.Stderr = os.Stderr
		cmd.Run()
	}
}

var warning = regexp.MustCompile(`level=(?:WARN|ERROR) msg=("[^"]*"|\S+).*`)

// warnings prints each distinct warning and error of the logs once.
func warnings() {
	for _, p := range measured {
		data, _ := os.ReadFile(p.name + ".log")
		seen := map[string]bool{}
		for _, m := range warning.FindAllStringSubmatch(string(data), -1) {
			if !seen[m[1]] {
				seen[m[1]] = true
				fmt.Printf("log %s: %.400s\n", p.name, m[0])
			}
		}
	}
}
