// Package monitoring tests the chart's alerts, dashboard and ServiceMonitors: with promtool, and with a real Prometheus
// that scrapes real servers and agents.
package monitoring
