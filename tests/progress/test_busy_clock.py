from haloforge.progress.busy_clock import BusyClock


def test_a_busy_clock_counts_overlapping_work_once(monkeypatch):
    now = [0.0]
    monkeypatch.setattr("time.monotonic", lambda: now[0])
    clock = BusyClock()
    with clock:
        now[0] = 2.0
        with clock:
            now[0] = 3.0
        now[0] = 4.0
    now[0] = 10.0
    with clock:
        now[0] = 11.0
    assert clock.seconds == 5.0
