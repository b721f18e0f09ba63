package doctor

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/chancery-project/chancery/health"
)

// maxMetrics limits how many bytes of an agent's metrics are read.
const maxMetrics = 16 << 20

// agentSample matches a line such as `chancery_capacity_used{name="streams"} 12`. Its groups are the last word of the
// metric, the value of the label, and the number.
var agentSample = regexp.MustCompile(
	`^chancery_(?:capacity|agent_delivery|agent)_(used|limit|failing|outdated)\{(?:name|kind)="(\w+)"\} (\S+)$`)

// checkCapacity reads a running agent's metrics: the usage of its limits, its failures to deliver, and the parts that
// are too old.
func (e *agentExam) checkCapacity(ctx context.Context) {
	// Without a fixed address, the metrics cannot be found. Only the servers can then report on the agent's limits.
	if e.agent.Metrics == "" || strings.HasSuffix(e.agent.Metrics, ":0") {
		return
	}
	values, err := scrapeAgent(ctx, e.agent.Metrics)
	if err != nil {
		e.unchecked("limits of the agent", err)
	}
	var limits []health.Capacity
	for _, name := range slices.Sorted(maps.Keys(values["limit"])) {
		limits = append(limits,
			health.Capacity{Name: name, Used: int64(values["used"][name]), Limit: int64(values["limit"][name])})
	}
	e.judgeDelivery(values["failing"])
	e.judgeOutdated(values["outdated"])
	e.findings = append(e.findings, health.JudgeCapacity(limits)...)
}

// scrapeAgent returns the matches of agentSample, by the last word of the metric and by label.
func scrapeAgent(ctx context.Context, address string) (map[string]map[string]float64, error) {
	resp, err := get(ctx, "http://"+address+"/metrics")
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", resp.Request.URL, resp.Status)
	}
	values := map[string]map[string]float64{"failing": {}, "used": {}, "limit": {}, "outdated": {}}
	lines := bufio.NewScanner(io.LimitReader(resp.Body, maxMetrics))
	for lines.Scan() {
		if m := agentSample.FindStringSubmatch(lines.Text()); m != nil {
			value, err := strconv.ParseFloat(m[3], 64)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", resp.Request.URL, err)
			}
			values[m[1]][m[2]] = value
		}
	}
	return values, lines.Err()
}
