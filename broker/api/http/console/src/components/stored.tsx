// Stored bytes in a table cell.

import { readableBase64 } from "../bytes";
import { Badge } from "./parts";

/** Shows base64 data as text or hex. Long data takes one line until it is expanded. */
export function Stored({ encoded, isTruncated }: { encoded: string; isTruncated?: boolean }) {
  const text = readableBase64(encoded)!;
  if (text.length <= 40) return <code>{text || "(empty)"}</code>;
  return (
    <details>
      <summary>
        {isTruncated && <Badge>truncated</Badge>} <code>{text.slice(0, 200).trim() || "(blank)"}</code>
      </summary>
      <pre>{text}</pre>
    </details>
  );
}
