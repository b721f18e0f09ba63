package main

import (
	"fmt"
	"io"
	"strings"
	"testing"
)

func TestQuickerTestsAreRepeatedMoreOften(t *testing.T) {
	got := byRepeatCount(map[string]float64{
		"ca TestInstant": 0, "ca TestQuick": 0.02, "ca TestSlow": 0, "ca TestSlow/parallel": 9,
		"ca TestTwin": 0, "sds TestTwin": 0.1,
	})
	if want := "map[3:[TestSlow] 10:[TestTwin] 30:[TestQuick] 300:[TestInstant]]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestALaterPassHidesNoFailure(t *testing.T) {
	const events = `{"Action":"output","Package":"p","Test":"TestA","Output":"bad luck\n","OutputType":"error"}
		{"Action":"fail","Package":"p","Test":"TestA"}
		{"Action":"output","Package":"p","Test":"TestA","Output":"good luck\n"}
		{"Action":"pass","Package":"p","Test":"TestA"}
		{"Action":"fail","Package":"p"}`
	var out, summary strings.Builder
	if err := report(strings.NewReader(events), &out, io.Discard, &summary, new(tally)); err != nil {
		t.Fatal(err)
	}
	if out.String() != "bad luck\n" || !strings.Contains(summary.String(), "bad luck") {
		t.Errorf("the output is %q, and the summary %q", &out, &summary)
	}
}
