// The types that the modules of assets/ share. Only the type checker reads this file.

/** An object of a response. tools/admin/src/calls.rs defines the members. */
type Row = Record<string, any>;
type Fields = Record<string, string>;
type Child = Node | string | number | false | null | undefined;
/** Turns a cell's value into what is shown. */
type Show = (value: any, row: Row) => Child;
/** A heading, the key of the value, and how to show it. Without `show` it is text. */
type Column = [heading: string, key: string, show?: Show];

interface Page {
  title: string;
  nodes: Node[];
  /** The tab to mark, if it is not the page's own name. */
  section?: string;
  /** The topic or the group that the page's buttons change. */
  subject?: Fields;
  /** The button that stays if `call` is refused, because a user sees nothing before its first topic or group. */
  create?: HTMLElement;
  /** A call whose result `update` gets every few seconds. */
  call?: string;
  update?(result: any): void;
}

declare const uPlot: new (
  options: object,
  data: number[][],
  parent: HTMLElement,
) => {
  setData(data: (number | null)[][]): void;
  setSize(size: { width: number; height: number }): void;
  destroy(): void;
};
