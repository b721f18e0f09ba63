package main

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/test/bench/parts"
)

// meter measures the server.
type meter struct {
	pid        int
	label      string
	background float64 // CPU seconds per second; see calibrate
}

type sample struct {
	at  time.Time
	cpu time.Duration
}

func (m *meter) read() (sample, error) {
	cpu, err := parts.CPUTime(m.pid)
	return sample{time.Now(), cpu}, err
}

// pushEvery is how often a server sends its log's checkpoint to all agents while anything is logged.
const pushEvery = 10 * time.Second

// calibrate measures the background cost of the connected agents. log makes the server log a record, as a fleet's
// renewals always do.
func (m *meter) calibrate(log func() error) error {
	var before sample
	for i := range 3 {
		err := log()
		if i == 1 && err == nil { // the first push is for the agents' arrival
			before, err = m.read()
		}
		if err != nil {
			return err
		}
		time.Sleep(pushEvery)
	}
	after, err := m.read()
	m.background = (after.cpu - before.cpu).Seconds() / after.at.Sub(before.at).Seconds()
	return err
}

// print prints the CPU time for each of count calls, the part of it that is background, and the memory afterwards.
func (m *meter) print(what string, count int, before sample) error {
	after, err := m.read()
	if err != nil {
		return err
	}
	memory, err := parts.ReadMemory(m.pid)
	each := 1e3 / float64(count)
	fmt.Printf("%s %-20s cpu=%.1fms background=%.1fms private=%.0fMB\n", m.label, what,
		(after.cpu-before.cpu).Seconds()*each, m.background*after.at.Sub(before.at).Seconds()*each, memory.Private)
	return err
}
