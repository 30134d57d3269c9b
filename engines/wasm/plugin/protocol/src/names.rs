//! The numbers of permissions, commands and events, and the permission that each command and event needs.

use Permission::*;

macro_rules! permissions {
    ($($name:ident $description:literal;)*) => {
        /// A right that the user grants to a plugin. The values are those of the protocol.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Permission { $(#[doc = $description] $name,)* }

        impl Permission {
            /// All permissions, indexed by their values.
            pub const ALL: &[Self] = &[$($name,)*];

            /// Returns zellij's name for it, such as `RunCommands`.
            pub fn name(self) -> &'static str {
                match self { $($name => stringify!($name),)* }
            }

            /// Returns a short phrase for a prompt, such as `Run commands`.
            pub fn description(self) -> &'static str {
                match self { $($name => $description,)* }
            }
        }
    };
}

permissions! {
    ReadApplicationState "See sessions, tabs, panes and key bindings";
    ChangeApplicationState "Control sessions and panes (can start commands)";
    OpenFiles "Open files in the editor";
    RunCommands "Run commands";
    OpenTerminalsOrPlugins "Open terminals and plugins";
    WriteToStdin "Type into panes";
    WebAccess "Make web requests (unsupported)";
    ReadCliPipes "Control command-line pipes";
    MessageAndLaunchOtherPlugins "Start other plugins and send them messages";
    Reconfigure "Change the configuration (unsupported)";
    FullHdAccess "Read and write all your files";
    StartWebServer "Control the web server (unsupported)";
    InterceptInput "Intercept keys (unsupported)";
    ReadPaneContents "Read the contents of panes (unsupported)";
    RunActionsAsUser "Run any action (unsupported)";
    WriteToClipboard "Write to the clipboard";
    ReadSessionEnvironmentVariables "Read the session's environment variables";
}

macro_rules! names {
    ($(#[$doc:meta])* $type:ident: $($permission:expr => $($name:ident=$value:literal)*;)*) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "zellij documents them under these names")]
        pub enum $type { $($($name = $value,)*)* }

        impl $type {
            /// Returns the name with this value in the protocol.
            pub fn from_value(value: u64) -> Option<Self> {
                match value { $($($value => Some(Self::$name),)*)* _ => None }
            }

            /// Returns the permission that it needs.
            pub fn permission(self) -> Option<Permission> {
                match self { $($(Self::$name)|* => $permission,)* }
            }
        }
    };
}

names! {
    /// An event that the host sends.
    EventType:
    None => Key=3 Mouse=4 Timer=5 Visible=9 CustomMessage=10 FileSystemUpdate=13 PermissionRequestResult=15
        RunCommandResult=17 WebRequestResult=18 ListClients=26 HostFolderChanged=27 FailedToChangeHostFolder=28
        PastedText=29;
    Some(ReadApplicationState) => ModeUpdate=0 TabUpdate=1 PaneUpdate=2 CopyToClipboard=6 InputReceived=8
        SessionUpdate=16 CommandPaneOpened=19 CommandPaneExited=20 PaneClosed=21 EditPaneOpened=22 EditPaneExited=23
        InitialKeybinds=44;
}

names! {
    /// A command that a plugin sends.
    CommandName:
    None => Subscribe=0 Unsubscribe=1 SetSelectable=2 GetPluginIds=3 GetZellijVersion=4 SetTimeout=12 PostMessageTo=14
        PostMessageToPlugin=15 HideSelf=16 ShowSelf=17 ReportCrash=65 RequestPluginPermissions=66 ScanHostFolder=82
        WatchFilesystem=83 CloseSelf=85 SetSelfMouseSelectionSupport=137 ShowCursor=169;
    Some(OpenFiles) => OpenFile=5 OpenFileFloating=6 OpenFileInPlace=70 OpenFileNearPlugin=124
        OpenFileFloatingNearPlugin=125 OpenFileInPlaceOfPlugin=126 OpenEditorPaneInNewTab=200
        OpenEditPaneInPlaceOfPaneId=203;
    Some(OpenTerminalsOrPlugins) => OpenTerminal=7 OpenTerminalFloating=8 StartOrReloadPlugin=57 OpenTerminalInPlace=68
        OpenTerminalNearPlugin=119 OpenTerminalFloatingNearPlugin=120 OpenTerminalInPlaceOfPlugin=121
        OpenPluginPaneInNewTab=199 OpenTerminalPaneInPlaceOfPaneId=202 OpenPluginPaneFloating=209 NewTiledPaneInTab=221;
    Some(RunCommands) => OpenCommandPane=9 OpenCommandPaneFloating=10 ExecCmd=13 OpenCommandInPlace=69 RunCommand=71
        OpenCommandPaneBackground=90 OpenCommandPaneNearPlugin=118 OpenCommandPaneFloatingNearPlugin=122
        OpenCommandPaneInPlaceOfPlugin=123 OpenCommandPaneInNewTab=198 OpenCommandPaneInPlaceOfPaneId=201;
    Some(ChangeApplicationState) => SwitchTabTo=11 SwitchToMode=18 NewTabsWithLayout=19 NewTab=20 GoToNextTab=21
        GoToPreviousTab=22 Resize=23 ResizeWithDirection=24 FocusNextPane=25 FocusPreviousPane=26 MoveFocus=27
        MoveFocusOrTab=28 Detach=29 EditScrollback=30 ToggleTab=33 MovePane=34 MovePaneWithDirection=35 ClearScreen=36
        ScrollUp=37 ScrollDown=38 ScrollToTop=39 ScrollToBottom=40 PageScrollUp=41 PageScrollDown=42
        ToggleFocusFullscreen=43 TogglePaneFrames=44 TogglePaneEmbedOrEject=45 UndoRenamePane=46 CloseFocus=47
        ToggleActiveTabSync=48 CloseFocusedTab=49 UndoRenameTab=50 QuitZellij=51 PreviousSwapLayout=52 NextSwapLayout=53
        GoToTabName=54 FocusOrCreateTab=55 GoToTab=56 CloseTerminalPane=58 ClosePluginPane=59 FocusTerminalPane=60
        FocusPluginPane=61 RenameTerminalPane=62 RenamePluginPane=63 RenameTab=64 SwitchSession=67 DeleteDeadSession=73
        DeleteAllDeadSessions=74 RenameSession=75 DisconnectOtherClients=80 KillSessions=81 NewTabsWithLayoutInfo=86
        HidePaneWithId=88 ShowPaneWithId=89 RerunCommandPane=91 ResizePaneIdWithDirection=92
        EditScrollbackForPaneWithId=93 MovePaneWithPaneId=96 MovePaneWithPaneIdInDirection=97 ClearScreenForPaneId=98
        ScrollUpInPaneId=99 ScrollDownInPaneId=100 ScrollToTopInPaneId=101 ScrollToBottomInPaneId=102
        PageScrollUpInPaneId=103 PageScrollDownInPaneId=104 TogglePaneIdFullscreen=105
        TogglePaneEmbedOrEjectForPaneId=106 CloseTabWithIndex=107 BreakPanesToNewTab=108 BreakPanesToTabWithIndex=109
        ReloadPlugin=110 LoadNewPlugin=111 SetFloatingPanePinned=115 StackPanes=116 ChangeFloatingPanesCoordinates=117
        GroupAndUngroupPanes=128 HighlightAndUnhighlightPanes=129 CloseMultiplePanes=130 FloatMultiplePanes=131
        EmbedMultiplePanes=132 ReplacePaneWithExistingPane=155 SendSigintToPaneId=171 SendSigkillToPaneId=172
        OverrideLayout=174 SaveLayout=175 DeleteLayout=176 EditLayout=177 RenameLayout=181 TogglePaneBorderless=184
        SetPaneBorderless=185 SwitchTabToId=192 GoToTabWithId=193 CloseTabWithId=194 RenameTabWithId=195
        BreakPanesToTabWithId=196 HideFloatingPanes=204 ShowFloatingPanes=205 SetPaneColor=206
        SetPaneRegexHighlights=207 ClearPaneHighlights=208 KillSessionsAndReply=212 DeleteDeadSessionAndReply=213
        DeleteAllDeadSessionsAndReply=214 SetSoftKeyboard=215 NewTabUnfocused=220 FocusLastPane=223
        SetPaneFrameStyle=224 ToggleFloatingPanes=225 NewPane=226 ToggleFocusNoUiFullscreen=227 FocusHostSession=228;
    Some(WriteToStdin) => Write=31 WriteChars=32 WriteToPaneId=94 WriteCharsToPaneId=95;
    Some(WebAccess) => WebRequest=72;
    Some(ReadCliPipes) => UnblockCliPipeInput=76 BlockCliPipeInput=77 CliPipeOutput=78;
    Some(MessageAndLaunchOtherPlugins) => MessageToPlugin=79;
    Some(ReadApplicationState) => DumpSessionLayout=84 ListClients=113 GetPanePid=173 GenerateRandomName=178
        DumpLayout=179 ParseLayout=180 GetLayoutDir=182 GetFocusedPaneInfo=183 SaveSession=186
        CurrentSessionLastSavedTime=187 GetPaneInfo=188 GetTabInfo=189 GetPaneRunningCommand=190 GetPaneCwd=191
        GetSessionList=211;
    Some(Reconfigure) => Reconfigure=87 RebindKeys=112;
    Some(FullHdAccess) => ChangeHostFolder=114 ListWindowsVolumes=210;
    Some(StartWebServer) => StartWebServer=127 ShareCurrentSession=133 StopSharingCurrentSession=134 StopWebServer=135
        QueryWebServerStatus=136 GenerateWebLoginToken=138 RevokeWebLoginToken=139 ListWebLoginTokens=140
        RevokeAllWebLoginTokens=141 RenameWebLoginToken=142;
    Some(InterceptInput) => InterceptKeyPresses=143 ClearKeyPressesIntercepts=144;
    Some(ReadPaneContents) => GetPaneScrollback=163;
    Some(RunActionsAsUser) => RunAction=164;
    Some(WriteToClipboard) => CopyToClipboard=170;
    Some(ReadSessionEnvironmentVariables) => GetSessionEnvironmentVariables=197;
}
