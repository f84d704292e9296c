// A line chart of the last hour.

import { useEffect, useRef } from "preact/hooks";
import uPlot from "uplot";
import { NONE } from "../format";

interface ChartProps {
  title: string;
  /** Seconds since 1970, in ascending order. */
  times: number[];
  series: Record<string, (number | null)[]>;
  format: (value: number) => string;
  /** Whether the axis steps in powers of two, for sizes. */
  isBinary?: boolean;
}

export function Chart({ title, times, series, format, isBinary }: ChartProps) {
  const [frame, plot] = [useRef<HTMLDivElement>(null), useRef<uPlot>(null)];
  const labels = Object.keys(series);
  const show = (value?: number | null) => (value == null ? NONE : format(value));

  useEffect(() => {
    const element = frame.current!;
    const axis = { stroke: () => getComputedStyle(element).color, grid: { stroke: "#8883", width: 1 }, ticks: { show: false } };
    const clock = (time: number) => new Date(time * 1000).toTimeString().slice(0, 8);
    const options: uPlot.Options = {
      width: element.clientWidth,
      height: HEIGHT,
      cursor: { y: false, drag: { x: false } },
      scales: {
        // A broker that started recently has less than an hour of history.
        x: { range: (_, first, last) => [Math.min(first, last - 300), last] },
        y: { range: (_, __, most) => [0, most > 0 ? most * 1.15 : 4] },
      },
      axes: [
        {
          ...axis,
          space: 70,
          size: 28,
          incrs: [60, 120, 300, 600, 900, 1800],
          values: (_, all) => all.map((it) => clock(it).slice(0, 5)),
        },
        { ...axis, size: 76, space: 32, values: (_, all) => all.map(format), ...(isBinary && { incrs: POWERS_OF_TWO }) },
      ],
      series: [
        { label: "Time", value: (chart, time) => clock(time ?? chart.data[0].at(-1) ?? 0) },
        ...labels.map((label, nth): uPlot.Series => ({
          label,
          stroke: COLOURS[nth % COLOURS.length],
          fill: labels.length < 3 ? `${COLOURS[nth]}1c` : undefined,
          width: 2,
          points: { size: 4 },
          // Without a cursor, the legend shows the latest value.
          value: (chart, value, index, at) => show(at == null ? chart.data[index]?.at(-1) : value),
        })),
      ],
    };
    const chart = (plot.current = new uPlot(options, [times, ...Object.values(series)], element));
    const observer = new ResizeObserver(() =>
      requestAnimationFrame(() => chart.setSize({ width: element.clientWidth, height: HEIGHT })),
    );
    const [redraw, dark, done] = [() => chart.redraw(), matchMedia("(prefers-color-scheme: dark)"), new AbortController()];
    observer.observe(element);
    dark.addEventListener("change", redraw, { signal: done.signal });
    addEventListener("theme-changed", redraw, { signal: done.signal });
    return () => {
      done.abort();
      observer.disconnect();
      chart.destroy();
    };
  }, [labels.join()]);

  useEffect(() => plot.current?.setData([times, ...Object.values(series)]), [times]);

  const peak = (values: (number | null)[]) => show(Math.max(0, ...values.map((it) => it ?? 0)));
  const summary = Object.entries(series).map(([label, values]) => `${label}: ${show(values.at(-1))} now, peak ${peak(values)}`);
  return (
    <section class="card chart">
      <h3>{title}</h3>
      <div ref={frame} role="img" aria-label={`${title}. ${summary.join(". ")}`} />
    </section>
  );
}

const HEIGHT = 150;
const COLOURS = ["#2b87c8", "#d9822b", "#2f9e6e", "#a064d6", "#d6557a", "#7a8699"];
const POWERS_OF_TWO = Array.from({ length: 56 }, (_, power) => 2 ** power);
