package main

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
)

// meter measures the server.
type meter struct {
	pid   int
	label string
	idle  float64 // CPU seconds per second without any call
}

type sample struct {
	at  time.Time
	cpu time.Duration
}

func (m *meter) read() (sample, error) {
	cpu, err := parts.CPUTime(m.pid)
	return sample{time.Now(), cpu}, err
}

// calibrate measures the idle server, once it has sent what the agents' arrival has caused.
func (m *meter) calibrate() error {
	time.Sleep(20 * time.Second)
	before, err := m.read()
	if err != nil {
		return err
	}
	time.Sleep(10 * time.Second)
	after, err := m.read()
	m.idle = (after.cpu - before.cpu).Seconds() / after.at.Sub(before.at).Seconds()
	return err
}

// print prints the CPU time for each of count calls, the part of it that an idle server would also have used, and the
// memory afterwards.
func (m *meter) print(what string, count int, before sample) error {
	after, err := m.read()
	if err != nil {
		return err
	}
	memory, err := parts.ReadMemory(m.pid)
	each := 1e3 / float64(count)
	fmt.Printf("%s %-20s cpu=%.1fms idle=%.1fms private=%.0fMB\n", m.label, what,
		(after.cpu-before.cpu).Seconds()*each, m.idle*after.at.Sub(before.at).Seconds()*each, memory.Private)
	return err
}
