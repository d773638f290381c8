package portcullis

import "time"

// clockReading measures the age of a decision. Go's monotonic clock stops while the machine is suspended, and the wall
// clock can be set back, so the larger of their results counts.
type clockReading struct {
	monotonic, wall time.Time
}

func readClocks() clockReading {
	now := time.Now()
	return clockReading{monotonic: now, wall: now.Round(0)}
}

func (r clockReading) age(now clockReading) time.Duration {
	return max(now.monotonic.Sub(r.monotonic), now.wall.Sub(r.wall))
}
