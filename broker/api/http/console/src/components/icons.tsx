// Line icons on a grid of 16 by 16. They are decoration: a text always stands beside them.

const PATHS = {
  topics: "M2 4h12M2 8h12M2 12h7",
  groups:
    "M8.5 5a2.5 2.5 0 1 1-5 0a2.5 2.5 0 0 1 5 0M1.5 14a4.5 4.5 0 0 1 9 0M11 2.7a2.5 2.5 0 0 1 0 4.6M12.5 10.2a4.5 4.5 0 0 1 2 3.8",
  shares: "M1.5 8H14M5 8c3 0 2-5 6-5h3M5 8c3 0 2 5 6 5h3",
  schemas: "M6 2C3 2 5 8 2 8c3 0 1 6 4 6M10 2c3 0 1 6 4 6c-3 0-1 6-4 6",
  tables: "M2 3h12v10H2zM2 6.5h12M6.5 3v10",
  transactions: "M2 5h11l-3-3M14 11H3l3 3",
  overview: "M1 8.5h3l2-6l4 11l2-5h3",
  brokers: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h1M4.5 11.25h1",
  links: "M6 4.5H4.5a3.5 3.5 0 0 0 0 7H6M10 4.5h1.5a3.5 3.5 0 0 1 0 7H10M5 8h6",
  backups: "M1.5 3h13v3h-13zM3 6v7.5h10V6M6.5 9h3",
  security: "M8 1.5l5.5 2V8c0 3-2.5 5.5-5.5 6.5c-3-1-5.5-3.5-5.5-6.5V3.5z",
  search: "M11.5 7a4.5 4.5 0 1 1-9 0a4.5 4.5 0 0 1 9 0M10.3 10.3L14 14",
  good: "M14.5 8a6.5 6.5 0 1 1-13 0a6.5 6.5 0 0 1 13 0M5 8.2l2 2l4-4.2",
  warn: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.4v.1",
  bad: "M14.5 8a6.5 6.5 0 1 1-13 0a6.5 6.5 0 0 1 13 0M5.8 5.8l4.4 4.4M10.2 5.8l-4.4 4.4",
  info: "M14.5 8a6.5 6.5 0 1 1-13 0a6.5 6.5 0 0 1 13 0M8 7.5V11M8 5v.1",
  lock: "M3.5 7h9v7h-9zM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7",
};

export type IconName = keyof typeof PATHS;

export const Icon = ({ name }: { name: IconName }) => (
  <svg class="icon" viewBox="0 0 16 16" aria-hidden="true">
    <path d={PATHS[name]} />
  </svg>
);
