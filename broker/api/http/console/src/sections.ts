// The console's pages, and their places in the navigation.

import type { ComponentType } from "preact";
import type { IconName } from "./components/icons";
import type { PageProps } from "./components/parts";
import { Acls } from "./pages/acls";
import { Audit } from "./pages/audit";
import { Backup, Backups } from "./pages/backups";
import { Balancer } from "./pages/balancer";
import { Broker, Brokers } from "./pages/brokers";
import { Bucket } from "./pages/bucket";
import { Overview } from "./pages/cluster";
import { BrokerConfigs } from "./pages/configs";
import { Group, Groups } from "./pages/groups";
import { ClusterLink, ClusterLinks } from "./pages/links";
import { Subject, Subjects } from "./pages/schemas";
import { Quotas, Users } from "./pages/security";
import { ShareGroup, ShareGroups } from "./pages/shares";
import { KeyValueTable, Tables } from "./pages/tables";
import { Topic, Topics } from "./pages/topics";
import { Transaction, Transactions } from "./pages/transactions";

interface Section {
  label: string;
  /** The page at `#/SECTION`. */
  All: ComponentType;
  /** The page at `#/SECTION/NAME/TAB`. */
  One?: ComponentType<PageProps>;
}

export const SECTIONS = new Map<string, Section>([
  ["topics", { label: "Topics", All: Topics, One: Topic }],
  ["groups", { label: "Consumer groups", All: Groups, One: Group }],
  ["shares", { label: "Share groups", All: ShareGroups, One: ShareGroup }],
  ["schemas", { label: "Schemas", All: Subjects, One: Subject }],
  ["tables", { label: "Tables", All: Tables, One: KeyValueTable }],
  ["transactions", { label: "Transactions", All: Transactions, One: Transaction }],
  ["overview", { label: "Overview", All: Overview }],
  ["brokers", { label: "Brokers", All: Brokers, One: Broker }],
  ["balancer", { label: "Balancer", All: Balancer }],
  ["configs", { label: "Broker configs", All: BrokerConfigs }],
  ["links", { label: "Links", All: ClusterLinks, One: ClusterLink }],
  ["backups", { label: "Backups", All: Backups, One: Backup }],
  ["bucket", { label: "Bucket", All: Bucket }],
  ["users", { label: "Users", All: Users }],
  ["acls", { label: "ACLs", All: Acls }],
  ["quotas", { label: "Quotas", All: Quotas }],
  ["audit", { label: "Audit log", All: Audit }],
]);

/** An entry of the navigation. It opens its first section, and the others are tabs there. */
export interface Entry {
  icon: IconName;
  sections: [string, ...string[]];
  /** The default is the label of the first section. */
  label?: string;
}

export const NAVIGATION: Record<string, Entry[]> = {
  Data: [
    { icon: "topics", sections: ["topics"] },
    { icon: "groups", sections: ["groups"] },
    { icon: "shares", sections: ["shares"] },
    { icon: "schemas", sections: ["schemas"] },
    { icon: "tables", sections: ["tables"] },
    { icon: "transactions", sections: ["transactions"] },
  ],
  Cluster: [
    { icon: "overview", sections: ["overview"] },
    { icon: "brokers", sections: ["brokers", "balancer", "configs"] },
    { icon: "links", sections: ["links"] },
    { icon: "backups", sections: ["backups", "bucket"] },
    { icon: "security", sections: ["users", "acls", "quotas", "audit"], label: "Security" },
  ],
};
