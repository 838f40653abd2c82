"""A trace of a sender's controller as a picture: what it saw, and what it did about it. (Sources: TraceLine.swift)"""

import json
import textwrap

# Seconds over which rates and loss are taken, as the controller's shortest windows.
WINDOW = 1.0
# Reasons that are written out; of more changes than that every so-manieth.
REASONS = 40
NAN = float("nan")


class BadTrace(Exception):
    pass


def read(path):
    """[decision, ...] with `t` in seconds and `session`; sessions stand one behind the other."""
    decisions, offset, session, last = [], 0.0, 0, 0.0
    with open(path) as lines:
        for number, line in enumerate(lines, 1):
            try:
                made = json.loads(line)
                kind, seconds = made["kind"], made["time_ns"] / 1e9
            except (ValueError, KeyError, TypeError) as error:
                raise BadTrace(f"{path}:{number}: no line of a trace: {error}") from None
            if kind in ("settings", "report") and made["time_ns"] == 0:
                session, offset = session + 1, last
            last = offset + seconds
            if kind in ("decision", "report"):
                made["t"], made["session"] = last, session
                decisions.append(completed(made, decisions[-1] if decisions else {}))
    if not decisions:
        raise BadTrace(f"{path}: there is no decision in it")
    return decisions


def completed(made: dict, before: dict) -> dict:
    """Gives a receiver's report and the line of a patch the fields that the picture needs."""
    if made["kind"] == "report" and "policy" not in made and before.get("session") == made["session"]:
        return before | made | {"bytes_acknowledged": made["received_bytes"]}
    made = {"used_codec": "", "reason": "", "chunk": None, "in_flight": NAN, "bytes_in_flight": NAN} | made
    if made["used_codec"] == "patch" == before.get("used_codec"):
        made.setdefault("used_level", before["used_level"])
    elif made.get("chunks") == 0 and before.get("session") == made["session"]:
        made["used_codec"], made["used_level"] = before["used_codec"], before["used_level"]
    elif made.get("chunks") == 0 and made["used_codec"] != "patch":
        made["used_codec"], made["used_level"] = "", None
    made.setdefault("used_level", None)
    made.setdefault("bytes_acknowledged", made.get("received_bytes"))
    return made


def over_window(decisions, total):
    """Of a running total by decision (None: unknown): its rate per second over the last `WINDOW`."""
    rates, first = [], 0
    for index, made in enumerate(decisions):
        while decisions[first]["session"] != made["session"] or (
            made["t"] - decisions[first]["t"] > WINDOW and first < index - 1
        ):
            first += 1
        seconds = made["t"] - decisions[first]["t"]
        ends = total[first], total[index]
        rates.append((ends[1] - ends[0]) / seconds if seconds > 0 and None not in ends else float("nan"))
    return rates


def running(decisions, name):
    totals, total = [], 0
    for made in decisions:
        total += made.get(name, 0)
        totals.append(total)
    return totals


def changes(decisions):
    """Places where something of what a chunk is made by became another."""
    found = []
    for index in range(1, len(decisions)):
        was, now = decisions[index - 1], decisions[index]
        names = ("chunk", "used_codec", "used_level", "session")
        if any(was[name] != now[name] for name in names) or "set_congestion" in now:
            found.append(index)
    return found


def draw(decisions, title):
    """A matplotlib figure."""
    from matplotlib.figure import Figure

    t = [made["t"] for made in decisions]
    indices = changes(decisions)
    numbered = spread_out(decisions, indices)
    reasons = reason_lines(decisions, numbered)
    heights = [9.5, 0.3 + 0.14 * len(reasons)]
    figure = Figure(figsize=(14, sum(heights)), layout="constrained")
    charts, words = figure.subfigures(2, 1, height_ratios=heights)
    rtts, rates, chunks, flight = charts.subplots(4, 1, sharex=True)
    figure.suptitle(title)

    rtts.plot(t, [made.get("rtt_ns", float("nan")) / 1e6 for made in decisions], label="RTT")
    rtts.plot(t, [made.get("min_rtt_ns", float("nan")) / 1e6 for made in decisions], label="min RTT", linestyle="--")
    rtts.set_ylabel("ms")
    rtts.set_ylim(bottom=0)
    losses = rtts.twinx()
    sent = over_window(decisions, [made.get("bytes_sent") for made in decisions])
    again = over_window(decisions, [made.get("bytes_retransmitted") for made in decisions])
    counted = [a / s if s > 0 else 0 for a, s in zip(again, sent, strict=True)]
    shares = [made.get("loss_ppm", share * 1e6) / 1e4 for made, share in zip(decisions, counted, strict=True)]
    losses.plot(t, shares, color="tab:red", alpha=0.6, label="loss")
    losses.set_ylabel("loss, %")
    losses.set_ylim(bottom=0)

    wire = over_window(decisions, [made.get("bytes_acknowledged") for made in decisions])
    plain = over_window(decisions, running(decisions, "acknowledged_bytes"))
    # Nobody acknowledges the content of a patch, and a receiver's trace has only the bytes on the wire.
    if any(made.get("acknowledged_bytes") for made in decisions):
        rates.plot(t, [rate / 1e6 for rate in plain], label="goodput (plain)")
    rates.plot(t, [rate / 1e6 for rate in wire], label="wire")
    rates.set_ylabel("MB/s")
    rates.set_ylim(bottom=0)

    chunks.step(t, [(made["chunk"] or NAN) / 1024 for made in decisions], where="post", label="chunk")
    if any(made["chunk"] for made in decisions):
        chunks.set_yscale("log", base=2)
    chunks.yaxis.set_major_formatter("{x:g}")
    chunks.set_ylabel("chunk, KiB")
    levels = chunks.twinx()
    level = [made["used_level"] or NAN for made in decisions]
    levels.step(t, level, where="post", color="tab:orange", label="level")
    levels.set_ylabel("zstd level")
    for start, end in spans(decisions, lambda made: made["used_codec"] == "none"):
        chunks.axvspan(start, end, color="tab:gray", alpha=0.25, label="codec none")

    flight.plot(t, [made["bytes_in_flight"] / 1e6 for made in decisions], label="in flight")
    flight.step(t, [made["in_flight"] / 1e6 for made in decisions], where="post", linestyle="--", label="limit")
    flight.set_ylabel("MB, plain")
    # A limit far above is no reason to flatten what is below it.
    flight.set_ylim(0, 1.3 * max(0.1, *(made["bytes_in_flight"] / 1e6 for made in decisions)))

    for axis in (rtts, rates, chunks, flight):
        for index in indices:
            axis.axvline(t[index], color="black", alpha=0.15, linewidth=0.7)
        axis.grid(alpha=0.2)
    chunks.secondary_xaxis("top").set_ticks([t[index] for index in numbered], range(1, len(numbered) + 1), fontsize=7)
    words.text(0.04, 0.98, "\n".join(reasons), fontsize=8, va="top", parse_math=False)
    flight.set_xlabel("seconds")
    for axis, other in ((rtts, losses), (rates, None), (chunks, levels), (flight, None)):
        handles, labels = axis.get_legend_handles_labels()
        if other is not None:
            more = other.get_legend_handles_labels()
            handles, labels = handles + more[0], labels + more[1]
        unique = dict(zip(labels, handles))
        axis.legend(unique.values(), unique.keys(), loc="upper right", fontsize=8)
    return figure


def spans(decisions, is_so):
    found, start = [], None
    for made in decisions:
        if is_so(made) and start is None:
            start = made["t"]
        elif not is_so(made) and start is not None:
            found.append((start, made["t"]))
            start = None
    if start is not None:
        found.append((start, decisions[-1]["t"]))
    return found


def spread_out(decisions: list[dict], indices: list[int]) -> list[int]:
    """The changes whose reasons are written out. Their numbers need room on the time axis."""
    least = (decisions[-1]["t"] - decisions[0]["t"]) / REASONS
    chosen = [0]
    for index in indices:
        if decisions[index]["t"] - decisions[chosen[-1]]["t"] >= least:
            chosen.append(index)
    return chosen


def reason_lines(decisions: list[dict], indices: list[int]) -> list[str]:
    lines = []
    for number, index in enumerate(indices, 1):
        made = decisions[index]
        used = f"{made['used_codec']} {made['used_level'] or ''}".strip() or "nothing sent yet"
        lines += textwrap.wrap(f"{number}.  {made['t']:.1f} s, {used}.  {made['reason']}", 200, subsequent_indent=" " * 6)
    return lines


def save(path, png, adorn=lambda figure: None):
    """`adorn` may draw on the figure before it is written."""
    decisions = read(path)
    from matplotlib.backends.backend_agg import FigureCanvasAgg

    figure = draw(decisions, f"{path}, {decisions[-1]['t']:.1f} s")
    adorn(figure)
    FigureCanvasAgg(figure).print_png(png)
    return len(decisions), len(changes(decisions))
