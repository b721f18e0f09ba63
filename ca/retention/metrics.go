package retention

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/process"
)

var (
	sizeDesc = prometheus.NewDesc("chancery_server_disk_size_bytes",
		"Size of a file system that the server writes to, by a directory on it.", []string{"path"}, nil)
	availableDesc = prometheus.NewDesc("chancery_server_disk_available_bytes",
		"Space that the server can still use on the file system.", []string{"path"}, nil)
	inodesDesc = prometheus.NewDesc("chancery_server_disk_inodes_free_ratio",
		"Share of the file system's inodes that are free; 1 if it has no limit.", []string{"path"}, nil)
	fullDesc = prometheus.NewDesc("chancery_server_disk_full",
		"1 if the file system is so full that issuance has stopped, else 0.", []string{"path"}, nil)
)

// diskCollector exports the last measurements, so that a hung disk does not block a scrape.
type diskCollector []*disk

// Describe implements prometheus.Collector.
func (c diskCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{sizeDesc, availableDesc, inodesDesc, fullDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c diskCollector) Collect(ch chan<- prometheus.Metric) {
	for _, d := range c {
		m := d.last.Load()
		if m == nil {
			continue
		}
		inodes := 1.0
		if m.Inodes > 0 {
			inodes = float64(m.FreeInodes) / float64(m.Inodes)
		}
		for desc, value := range map[*prometheus.Desc]float64{
			sizeDesc: float64(m.Size), availableDesc: float64(m.Available), inodesDesc: inodes,
			fullDesc: process.Truth(m.full),
		} {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, d.dir)
		}
	}
}
